// A length decoder for x86-64 instructions.
#pragma once

#include "runtime.h"

enum { MAX_INSTRUCTION_BYTES = 15 };

// These take the place of a length.
enum {
    INVALID_INSTRUCTION = 0,  // no program contains these bytes as an instruction
    UNKNOWN_LENGTH = -1,      // the instruction may be valid, but the decoder does not know it
};

struct instruction {
    int length;
    bool is_movable;  // it is known not to branch, and to have the same effect at any address
};

// Decodes the instruction at `code`, which must be followed by at least twice MAX_INSTRUCTION_BYTES bytes.
struct instruction decode_instruction(const uint8_t *code);
