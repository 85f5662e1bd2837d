// A table-driven length decoder, after the opcode maps in appendix A of Intel's instruction set reference.
//
// The shim links no library, and it needs only lengths. tests/machine/clocks/test_decoder.py compares it with objdump.
#include "decoder.h"

// Each letter tells what follows an opcode:
//
//     .  nothing                    m  a ModRM byte, with its SIB byte and displacement
//     b  1 byte                     B  ModRM and 1 byte
//     w  2 bytes                    Z  ModRM, and 4 bytes or 2 with an operand-size prefix
//     z  4 or 2 bytes               g  like B for `test`, and otherwise like m
//     v  8, 4 or 2 bytes            G  like Z for `test`, and otherwise like m
//     j  a 4-byte branch offset
//
//     p  the byte is a prefix       e  the byte selects another opcode map
//     x  the opcode is invalid      ?  the instruction is rare, and the decoder does not know it
static const char ONE_BYTE_OPCODES[] =
    "mmmmbzxxmmmmbzxe"   // 00
    "mmmmbzxxmmmmbzxx"   // 10
    "mmmmbzpxmmmmbzpx"   // 20
    "mmmmbzpxmmmmbzpx"   // 30
    "????????????????"   // 40: a REX prefix that does not directly precede the opcode
    "................"   // 50
    "xx?mppppzZbB...."   // 60
    "bbbbbbbbbbbbbbbb"   // 70
    "BZxBmmmmmmmmmmm?"   // 80
    "..........x....."   // 90
    "????....bz......"   // a0
    "bbbbbbbbvvvvvvvv"   // b0
    "BBw.eeBZ?.w..bx."   // c0
    "mmmmx?x.mmmmmmmm"   // d0
    "bbbbbbbbjjxb...."   // e0
    "p.pp..gG......mm";  // f0

// These opcodes follow 0f.
static const char TWO_BYTE_OPCODES[] =
    "mmmm?.....?.?m??"   // 00
    "mmmmmmmmmmmmmmmm"   // 10
    "????????mmmmmmmm"   // 20
    "......?.e?e?????"   // 30
    "mmmmmmmmmmmmmmmm"   // 40
    "mmmmmmmmmmmmmmmm"   // 50
    "mmmmmmmmmmmmmmmm"   // 60
    "BBBBmmm.????mmmm"   // 70
    "jjjjjjjjjjjjjjjj"   // 80
    "mmmmmmmmmmmmmmmm"   // 90
    "...mBm??...mBmmm"   // a0
    "mmmmmmmmmmBmmmmm"   // b0
    "mmBmBBBm........"   // c0
    "mmmmmmmmmmmmmmmm"   // d0
    "mmmmmmmmmmmmmmmm"   // e0
    "mmmmmmmmmmmmmmm?";  // f0

// The instructions that compilers use to set up the arguments of a call. Two-byte opcodes begin with 0f.
static const struct opcode_range {
    uint16_t first, last;
} MOVABLE_OPCODES[] = {
    {0x00, 0x3d},      // arithmetic and logic
    {0x50, 0x5f},      // push, pop
    {0x63, 0x63},      // movsxd
    {0x80, 0x8b},      // arithmetic with a constant, test, xchg, mov
    {0x8d, 0x8d},      // lea
    {0xb0, 0xc1},      // mov of a constant, shifts
    {0xc7, 0xc7},      // mov of a constant
    {0x0f10, 0x0f11},  // movups
    {0x0f1f, 0x0f1f},  // nop
    {0x0f28, 0x0f29},  // movaps
    {0x0f40, 0x0f4f},  // cmov
    {0x0fb6, 0x0fb7},  // movzx
    {0x0fbe, 0x0fbf},  // movsx
};

enum {
    OPERAND_SIZE_PREFIX = 0x66,
    REX_PREFIX = 0x40,
    REX_64_BIT_OPERAND = 0x08,
    TWO_BYTE_ESCAPE = 0x0f,
    ESCAPE_TO_MAP_2 = 0x38,
    VEX_2_BYTE_PREFIX = 0xc5,
    VEX_MAP_MASK = 0x1f,
    MOV_OR_XBEGIN = 0xc7,
};

struct decoder {
    const uint8_t *next;
    bool has_16_bit_operand;
    bool has_64_bit_operand;
    int opcode;            // in the notation of MOVABLE_OPCODES, or -1 for the other maps
    int opcode_extension;  // the middle field of the ModRM byte
    bool is_rip_relative;
};

static void skip_prefixes(struct decoder *decoder) {
    for (int count = 0; count < MAX_INSTRUCTION_BYTES && ONE_BYTE_OPCODES[*decoder->next] == 'p'; count++) {
        decoder->has_16_bit_operand |= *decoder->next++ == OPERAND_SIZE_PREFIX;
    }
    if ((*decoder->next & 0xf0) == REX_PREFIX) {
        decoder->has_64_bit_operand = *decoder->next++ & REX_64_BIT_OPERAND;
        decoder->has_16_bit_operand &= !decoder->has_64_bit_operand;
    }
}

// Reads the rest of a VEX prefix and the opcode after it, and returns the letter of that opcode.
static char read_vex_opcode(struct decoder *decoder, int prefix) {
    int map = prefix == VEX_2_BYTE_PREFIX ? 1 : *decoder->next++ & VEX_MAP_MASK;
    decoder->next++;
    int opcode = *decoder->next++;
    decoder->opcode = -1;
    switch (map) {
    case 1:
        return TWO_BYTE_OPCODES[opcode];
    case 2:
        return 'm';
    case 3:
        return 'B';
    default:
        return '?';
    }
}

// Reads an opcode, and returns its letter.
static char read_opcode(struct decoder *decoder) {
    int first = *decoder->next++;
    decoder->opcode = first;
    if (ONE_BYTE_OPCODES[first] != 'e') {
        return ONE_BYTE_OPCODES[first];
    }
    if (first != TWO_BYTE_ESCAPE) {
        return read_vex_opcode(decoder, first);
    }
    int second = *decoder->next++;
    decoder->opcode = first << 8 | second;
    if (TWO_BYTE_OPCODES[second] != 'e') {
        return TWO_BYTE_OPCODES[second];
    }
    decoder->next++;
    return second == ESCAPE_TO_MAP_2 ? 'm' : 'B';
}

static void skip_modrm(struct decoder *decoder) {
    enum { NO_OFFSET, BYTE_OFFSET, LONG_OFFSET, REGISTER };  // modes
    enum { SIB_FOLLOWS = 4, NO_BASE = 5 };                   // base registers with a special meaning
    int modrm = *decoder->next++;
    int mode = modrm >> 6;
    int base = modrm & 7;
    decoder->opcode_extension = modrm >> 3 & 7;
    decoder->is_rip_relative = mode == NO_OFFSET && base == NO_BASE;
    if (mode != REGISTER && base == SIB_FOLLOWS) {
        base = *decoder->next++ & 7;
    }
    if (mode == BYTE_OFFSET) {
        decoder->next += 1;
    } else if (mode == LONG_OFFSET || (mode == NO_OFFSET && base == NO_BASE)) {
        decoder->next += 4;
    }
}

// Returns the size of the constant at the end of an instruction, or UNKNOWN_LENGTH.
static int immediate_bytes(const struct decoder *decoder, char letter) {
    int operand_bytes = decoder->has_16_bit_operand ? 2 : 4;
    bool is_test = decoder->opcode_extension < 2;
    switch (letter) {
    case '.':
    case 'm':
        return 0;
    case 'b':
    case 'B':
        return 1;
    case 'w':
        return 2;
    case 'z':
    case 'Z':
        return operand_bytes;
    case 'v':
        return decoder->has_64_bit_operand ? 8 : operand_bytes;
    case 'g':
        return is_test ? 1 : 0;
    case 'G':
        return is_test ? operand_bytes : 0;
    case 'j':
        return decoder->has_16_bit_operand ? UNKNOWN_LENGTH : 4;  // Intel and AMD disagree about the prefix
    default:
        return UNKNOWN_LENGTH;
    }
}

static bool is_movable(const struct decoder *decoder) {
    if (decoder->is_rip_relative || (decoder->opcode == MOV_OR_XBEGIN && decoder->opcode_extension != 0)) {
        return false;
    }
    for (size_t i = 0; i < ARRAY_LENGTH(MOVABLE_OPCODES); i++) {
        if (decoder->opcode >= MOVABLE_OPCODES[i].first && decoder->opcode <= MOVABLE_OPCODES[i].last) {
            return true;
        }
    }
    return false;
}

struct instruction decode_instruction(const uint8_t *code) {
    struct decoder decoder = {.next = code};
    skip_prefixes(&decoder);
    char letter = read_opcode(&decoder);
    if (letter == 'x') {
        return (struct instruction){.length = INVALID_INSTRUCTION};
    }
    if (letter == 'm' || letter == 'B' || letter == 'Z' || letter == 'g' || letter == 'G') {
        skip_modrm(&decoder);
    }
    int immediate = immediate_bytes(&decoder, letter);
    if (immediate == UNKNOWN_LENGTH) {
        return (struct instruction){.length = UNKNOWN_LENGTH};
    }
    int length = decoder.next - code + immediate;
    if (length > MAX_INSTRUCTION_BYTES) {
        return (struct instruction){.length = INVALID_INSTRUCTION};
    }
    return (struct instruction){.length = length, .is_movable = is_movable(&decoder)};
}
