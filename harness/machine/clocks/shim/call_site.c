// Finds the instructions before a `syscall`, without guessing.
//
// x86 code cannot be decoded backward. For example, `mov $4, %r8d` is 41 b8 04 00 00 00, and its last five bytes
// are `mov $4, %eax`. But any 15 bytes of code contain the start of an instruction, so this goes well back and
// decodes forward from 15 offsets at once. Wrong decodings soon merge with the right one. An instruction is
// certain if all decodings that reach its end contain it.
#include "call_site.h"

#include "decoder.h"
#include "x86.h"

enum { SYSCALL_OFFSET = CODE_BYTES_BEFORE_SYSCALL };

// For each offset, the analysis records the start of the instruction that ends there, or one of these values.
enum { NO_INSTRUCTION = -1, AMBIGUOUS = -2 };

static void mark_ambiguous(int previous[], int first_offset) {
    for (int i = 0; i < MAX_INSTRUCTION_BYTES; i++) {
        previous[first_offset + i] = AMBIGUOUS;
    }
}

static void find_previous_instructions(const uint8_t *code, int previous[CODE_BYTES]) {
    for (int offset = 0; offset < CODE_BYTES; offset++) {
        previous[offset] = NO_INSTRUCTION;
    }
    mark_ambiguous(previous, 0);
    for (int start = 0; start < SYSCALL_OFFSET; start++) {
        if (previous[start] == NO_INSTRUCTION) {
            continue;
        }
        int length = decode_instruction(code + start).length;
        if (length == UNKNOWN_LENGTH) {
            mark_ambiguous(previous, start + 1);
        } else if (length != INVALID_INSTRUCTION) {
            int end = start + length;
            previous[end] = previous[end] == NO_INSTRUCTION ? start : AMBIGUOUS;
        }
    }
}

// Chooses the last instruction that has a minimum length, and from which only movable ones lead to the `syscall`.
static bool find_entry(const uint8_t *code, const int previous[], int min_length, struct patch_plan *plan) {
    for (int start = previous[SYSCALL_OFFSET]; start >= SYSCALL_OFFSET - MAX_PROLOGUE_BYTES; start = previous[start]) {
        struct instruction instruction = decode_instruction(code + start);
        if (!instruction.is_movable) {
            return false;
        }
        if (instruction.length >= min_length) {
            plan->entry = start;
            plan->entry_length = instruction.length;
            return true;
        }
    }
    return false;
}

static bool is_padding_after_return(const uint8_t *code) {
    for (size_t i = 1; i <= sizeof(struct relative_jump); i++) {
        if (code[i] != OPCODE_INT3) {
            return false;
        }
    }
    return code[0] == OPCODE_RET;
}

// Go and LLVM fill the gap between two functions with int3 instructions, which never run.
static bool find_padding(const uint8_t *code, struct patch_plan *plan) {
    int last_offset = plan->entry + sizeof(struct short_jump) + INT8_MAX;
    for (int offset = SYSCALL_OFFSET; offset < last_offset;) {
        if (is_padding_after_return(code + offset)) {
            plan->padding = offset + 1;
            return true;
        }
        int length = decode_instruction(code + offset).length;
        if (length == INVALID_INSTRUCTION || length == UNKNOWN_LENGTH) {
            return false;
        }
        offset += length;
    }
    return false;
}

bool plan_patch(const uint8_t code[CODE_BYTES], struct patch_plan *plan) {
    int previous[CODE_BYTES];
    find_previous_instructions(code, previous);
    plan->needs_padding = !find_entry(code, previous, sizeof(struct relative_jump), plan);
    if (!plan->needs_padding) {
        return true;
    }
    return find_entry(code, previous, sizeof(struct short_jump), plan) && find_padding(code, plan);
}
