// The encodings of the x86-64 instructions that the tracer writes into other processes.
#pragma once

#include "runtime.h"

enum {
    OPCODE_NOP = 0x90,
    OPCODE_RET = 0xc3,
    OPCODE_INT3 = 0xcc,
    OPCODE_JMP_REL32 = 0xe9,
    OPCODE_JMP_REL8 = 0xeb,
    SYSCALL_INSTRUCTION_BYTES = 2,
};

// jmp rel8. The displacement is relative to the end of the instruction.
struct short_jump {
    uint8_t opcode;
    int8_t displacement;
};

// jmp rel32
struct __attribute__((packed)) relative_jump {
    uint8_t opcode;
    int32_t displacement;
};

// jmp *0(%rip), followed by the target address.
struct __attribute__((packed)) absolute_jump {
    uint8_t opcode[6];
    i64 target;
};

static inline struct short_jump encode_short_jump(i64 address, i64 target) {
    return (struct short_jump){OPCODE_JMP_REL8, target - (address + sizeof(struct short_jump))};
}

static inline struct relative_jump encode_relative_jump(i64 address, i64 target) {
    return (struct relative_jump){OPCODE_JMP_REL32, target - (address + sizeof(struct relative_jump))};
}

static inline struct absolute_jump encode_absolute_jump(i64 target) {
    return (struct absolute_jump){{0xff, 0x25, 0, 0, 0, 0}, target};
}
