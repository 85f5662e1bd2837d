// Scales the timeouts of calls that wait. The kernel gets a scaled copy, so the program's own value stays intact.
#include <asm/socket.h>
#include <linux/futex.h>

#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

#define NS_PER_MS 1000000

static i64 ns_until(i64 deadline_ns) {
    i64 left_ns = deadline_ns - true_time_ns(CLOCK_MONOTONIC);
    return left_ns > 0 ? left_ns : 0;
}

// Copies a timeout of the program. Returns false if the call must go to the kernel unchanged.
static bool read_timeout(i64 address, enum time_unit unit, struct time_value *timeout) {
    if (!is_readable((void *)address, sizeof *timeout)) {
        return false;
    }
    *timeout = *(struct time_value *)address;
    // select is the only wait that takes a timeval, and the only one that accepts a fraction above one second.
    if (unit == TIMEVAL_UNIT && timeout->fraction > 0) {
        i64 whole_seconds = timeout->fraction / (NS_PER_S / TIMEVAL_UNIT);
        timeout->fraction %= NS_PER_S / TIMEVAL_UNIT;
        timeout->seconds += (uint64_t)whole_seconds;
    }
    return is_scalable(*timeout, unit);
}

// Converts the time that the kernel has left over. Rounding must not make it longer than the whole timeout.
static struct time_value time_left(struct time_value true_left, struct time_value timeout, enum time_unit unit) {
    struct time_value left = dilated_time_value(true_left, unit);
    return is_scalable(left, unit) && to_ns(left, unit) < to_ns(timeout, unit) ? left : timeout;
}

i64 wait_milliseconds(struct system_call *call, int time_index) {
    i64 left_ns = true_duration((i64)(int)call->args[time_index] * NS_PER_MS);
    i64 deadline_ns = fast_monotonic_ns() + left_ns;  // event loops make this call all the time
    for (;; left_ns = ns_until(deadline_ns)) {
        call->args[time_index] = (left_ns + NS_PER_MS - 1) / NS_PER_MS;
        i64 result = call_kernel_resumably(call);
        if (result != RESUME_WAIT) {
            return result;
        }
    }
}

// Waits with `*true_timeout` as the timeout, which the kernel may count down.
static i64 wait_true_duration(struct system_call *call, struct time_value *true_timeout, enum time_unit unit) {
    i64 deadline_ns = true_time_ns(CLOCK_MONOTONIC) + to_ns(*true_timeout, unit);
    i64 result;
    while ((result = call_kernel_resumably(call)) == RESUME_WAIT) {
        *true_timeout = from_ns(ns_until(deadline_ns), unit);
    }
    return result;
}

i64 wait_duration(struct system_call *call, int time_index) {
    enum time_unit unit = call->number == __NR_select ? TIMEVAL_UNIT : TIMESPEC_UNIT;
    i64 timeout_address = call->args[time_index];
    struct time_value timeout;
    if (!read_timeout(timeout_address, unit, &timeout)) {
        return call_kernel(call);
    }
    struct time_value true_timeout = true_time_value(timeout, unit);
    i64 true_timeout_ns = to_ns(true_timeout, unit);
    call->args[time_index] = (i64)&true_timeout;
    i64 result = wait_true_duration(call, &true_timeout, unit);

    bool counts_down = timed_call(call->number).handling == WAIT_COUNTDOWN;
    if (counts_down && to_ns(true_timeout, unit) != true_timeout_ns) {
        // Like the kernel, this leaves a timeout in read-only memory as it is.
        store_if_writable((void *)timeout_address, time_left(true_timeout, timeout, unit));
    }
    return result;
}

i64 wait_deadline(struct system_call *call, int time_index, int clock_id) {
    struct time_value deadline;
    if (dilated_clock_of(clock_id) != NOT_DILATED && read_timeout(call->args[time_index], TIMESPEC_UNIT, &deadline)) {
        deadline = from_ns(true_deadline_ns(to_ns(deadline, TIMESPEC_UNIT), clock_id), TIMESPEC_UNIT);
        call->args[time_index] = (i64)&deadline;
    }
    return call_kernel(call);
}

i64 wait_on_futex(struct system_call *call, int time_index) {
    int operation = call->args[1] & FUTEX_OPERATION_MASK;
    if (operation == FUTEX_WAIT) {
        return wait_duration(call, time_index);
    }
    bool is_realtime = operation == FUTEX_LOCK_PI || call->args[1] & FUTEX_CLOCK_REALTIME;
    return wait_deadline(call, time_index, is_realtime ? CLOCK_REALTIME : CLOCK_MONOTONIC);
}

i64 sleep_on_clock(struct system_call *call, int time_index) {
    if (call->number == __NR_clock_nanosleep) {
        int clock_id = call->args[0];
        if (dilated_clock_of(clock_id) == NOT_DILATED) {
            return call_kernel(call);
        }
        if (call->args[1] & TIMER_ABSTIME) {
            return wait_deadline(call, time_index, clock_id);
        }
    }
    struct time_value duration;
    if (!read_timeout(call->args[time_index], TIMESPEC_UNIT, &duration)) {
        return call_kernel(call);
    }
    struct time_value *left = (void *)call->args[time_index + 1];
    struct time_value true_duration_left = true_time_value(duration, TIMESPEC_UNIT);
    call->args[time_index] = (i64)&true_duration_left;
    call->args[time_index + 1] = (i64)&true_duration_left;
    i64 result = call_kernel(call);
    if (result == -EINTR && left) {
        store_if_writable(left, time_left(true_duration_left, duration, TIMESPEC_UNIT));
    }
    return result;
}

static i64 socket_timeout_error(const struct system_call *call) {
    enum { AF_UNIX = 1 };
    bool is_connecting = call->number == __NR_connect && *(uint16_t *)call->args[1] != AF_UNIX;
    return is_connecting ? -EINPROGRESS : -EAGAIN;
}

// Repeats a socket call that tracing has interrupted. The kernel then starts the socket's timeout again, so this
// keeps a deadline of its own, or else frequent interruptions would make the call wait forever.
i64 resume_socket_call(struct system_call *call) {
    int option = timed_call(call->number).handling == SOCKET_SEND ? SO_SNDTIMEO_OLD : SO_RCVTIMEO_OLD;
    struct time_value true_timeout = {0};
    int size = sizeof true_timeout;
    KERNEL_CALL(getsockopt, call->args[0], SOL_SOCKET, option, &true_timeout, &size);
    bool has_timeout = is_scalable(true_timeout, TIMEVAL_UNIT) && to_ns(true_timeout, TIMEVAL_UNIT) > 0;

    i64 started_ns = true_time_ns(CLOCK_MONOTONIC);
    i64 result;
    while ((result = call_kernel_resumably(call)) == RESUME_WAIT) {
        if (has_timeout && true_time_ns(CLOCK_MONOTONIC) - started_ns >= to_ns(true_timeout, TIMEVAL_UNIT)) {
            return socket_timeout_error(call);
        }
    }
    // Only the first attempt to connect reports a timeout as EINPROGRESS.
    return call->number == __NR_connect && result == -EALREADY ? -EINPROGRESS : result;
}
