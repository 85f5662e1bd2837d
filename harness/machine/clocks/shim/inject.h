// Installs the payload in a traced process and redirects its vDSO.
#pragma once

#include "tracee.h"

enum process_phase {
    JUST_EXECUTED,    // no instruction of the program has run, and the seccomp filter is inherited
    ALREADY_RUNNING,  // the program has resolved the vDSO functions, may have threads, and has no filter
};

// `registers` are those of the stopped thread, and are restored afterward. Returns false if the caller must
// resume the process and try again, because a thread did not stop or is inside the vDSO.
bool inject_payload(int pid, const struct registers *registers, enum process_phase phase);
