// Finds a safe place for a jump in the code around a `syscall` instruction.
#pragma once

#include "runtime.h"

enum {
    CODE_BYTES_BEFORE_SYSCALL = 192,
    CODE_BYTES = CODE_BYTES_BEFORE_SYSCALL + 160,
    MAX_PROLOGUE_BYTES = 40,
};

// The offsets are relative to the start of the code.
struct patch_plan {
    int entry;           // the instruction that a jump replaces; the prologue extends from here to the `syscall`
    int entry_length;    // its length
    bool needs_padding;  // it has room only for a short jump, which leads to a full jump in the padding
    int padding;         // unused bytes after the end of a function
};

// `code` has a `syscall` instruction at CODE_BYTES_BEFORE_SYSCALL. Returns false if there is no safe place.
bool plan_patch(const uint8_t code[CODE_BYTES], struct patch_plan *plan);
