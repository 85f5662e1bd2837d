// System calls of the payload, and checks of the program's pointers.
//
// The checks use rt_sigprocmask, which copies 8 bytes in or out, and which even a sandboxed program may call.
#include "kernel.h"

enum { SIGNAL_SET_BYTES = 8, INVALID_MASK_OPERATION = -1 };

i64 call_kernel(const struct system_call *call) {
    const i64 *args = call->args;
    return raw_syscall(call->number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

i64 call_kernel_with(i64 number, i64 arg0, i64 arg1, i64 arg2, i64 arg3, i64 arg4) {
    return raw_syscall(number, arg0, arg1, arg2, arg3, arg4, 0);
}

static i64 page_of(const void *address) {
    return (i64)address & -PAGE_BYTES;
}

// Most timeouts are local variables, so this shortcut saves most of the checks.
static bool is_on_this_stack_page(const void *address) {
    return page_of(address) == page_of(&address);
}

static bool is_page_readable(const void *address) {
    if (is_on_this_stack_page(address)) {
        return true;
    }
    // The kernel reads the set before it rejects the operation. It would skip a null pointer.
    i64 set = page_of(address) + SIGNAL_SET_BYTES;
    return KERNEL_CALL(rt_sigprocmask, INVALID_MASK_OPERATION, set, NULL, SIGNAL_SET_BYTES) != -EFAULT;
}

bool is_readable(const void *address, size_t size) {
    const void *last_byte = (const char *)address + size - 1;
    return is_page_readable(address) && (page_of(last_byte) == page_of(address) || is_page_readable(last_byte));
}

// Overwrites a word with the signal mask, unless it is read-only.
static bool try_to_overwrite(i64 *word) {
    return KERNEL_CALL(rt_sigprocmask, 0, NULL, word, SIGNAL_SET_BYTES) == 0;
}

void store_if_writable(struct time_value *target, struct time_value value) {
    bool is_on_stack = is_on_this_stack_page(target) && is_on_this_stack_page((char *)(target + 1) - 1);
    if (is_on_stack || (try_to_overwrite(&target->seconds) && try_to_overwrite(&target->fraction))) {
        *target = value;
    }
}
