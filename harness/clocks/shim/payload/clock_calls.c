// Dilates the clocks that a program reads with a system call, rather than through the vDSO.
#include <linux/sysinfo.h>

#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

enum { MAX_ERRNO = 4095, NS_PER_CLOCK_TICK = NS_PER_S / 100 };

// The result of `times` counts ticks since an arbitrary moment, which must not move when the tracer attaches.
static i64 ticks_gained(void) {
    i64 true_ns = true_monotonic_ns();
    return (dilated_time_ns(CLOCK_MONOTONIC) - true_ns) / NS_PER_CLOCK_TICK;
}

// The kernel makes the call first, so that it checks the arguments and fills in everything that is not a time.
i64 read_clock(struct system_call *call, int time_index) {
    i64 result = call_kernel(call);
    if (result < 0 && result >= -MAX_ERRNO) {
        return result;
    }
    void *output = (void *)call->args[time_index];
    switch (call->number) {
    case __NR_clock_gettime:
        return dilated_clock_gettime(call->args[0], output);
    case __NR_gettimeofday:
        return dilated_gettimeofday(output, NULL);
    case __NR_time:
        return dilated_time(output);
    case __NR_times:
        return result + ticks_gained();
    default:
        ((struct sysinfo *)output)->uptime = (dilated_time_ns(CLOCK_BOOTTIME) + NS_PER_S - 1) / NS_PER_S;
        return result;
    }
}
