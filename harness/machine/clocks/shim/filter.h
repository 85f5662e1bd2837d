// The seccomp filter that sends system calls that involve a time to the tracer.
#pragma once

#include "runtime.h"

// Writes the filter to FILTER_ADDRESS, as a `struct sock_fprog` that is followed by its instructions.
// With `skip_syncs`, fsync and its relatives report success without doing anything.
void build_filter(bool skip_syncs);
