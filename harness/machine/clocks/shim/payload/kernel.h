// How the payload calls the kernel. The seccomp filter allows every call that the payload makes.
#pragma once

#include "../payload.h"
#include "timed_calls.h"

i64 call_kernel(const struct system_call *call);

// KERNEL_CALL(clock_gettime, clock_id, result) makes a call with up to five arguments.
#define KERNEL_CALL(name, ...) KERNEL_CALL_PADDED(__NR_##name, __VA_ARGS__, 0, 0, 0, 0, 0)
#define KERNEL_CALL_PADDED(number, a, b, c, d, e, ...) \
    call_kernel_with(number, (i64)(a), (i64)(b), (i64)(c), (i64)(d), (i64)(e))
i64 call_kernel_with(i64 number, i64 arg0, i64 arg1, i64 arg2, i64 arg3, i64 arg4);

// Like `call_kernel`, but returns RESUME_WAIT if tracing has interrupted the call (see ../restart.c).
i64 call_kernel_resumably(const struct system_call *call);
enum { RESUME_WAIT = -514 };  // ERESTARTNOHAND, which the kernel never returns to a program

// The kernel answers a bad pointer with EFAULT, so the payload checks pointers instead of crashing on them.
// The size must not exceed a page.
bool is_readable(const void *address, size_t size);

// Stores a value if the memory is writable.
void store_if_writable(struct time_value *target, struct time_value value);
