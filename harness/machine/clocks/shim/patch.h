// Rewrites the call site of a system call, so that later calls reach the payload without a ptrace stop.
#pragma once

#include "payload.h"

// Patches the site whose `syscall` instruction ends at `return_address`. `state` is a copy of the state of the
// process. A site that cannot be patched keeps working through the tracer.
void patch_call_site(int tid, i64 return_address, const struct shim_state *state);
