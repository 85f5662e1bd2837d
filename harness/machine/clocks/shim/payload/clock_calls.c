// Dilates the clocks that a program reads with a system call, rather than through the vDSO.
#include <linux/sysinfo.h>

#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

enum { MAX_ERRNO = 4095, NS_PER_CLOCK_TICK = NS_PER_S / 100 };

// The kernel makes the call first, so that it checks the arguments and fills in everything that is not a time.
i64 read_clock(struct system_call *call, int time_index) {
    i64 result = call_kernel(call);
    if (result < 0 && result >= -MAX_ERRNO) {
        return result;
    }
    i64 monotonic_ns = true_time_ns(CLOCK_MONOTONIC);
    void *output = (void *)call->args[time_index];
    switch (call->number) {
    case __NR_clock_gettime:
        *(struct time_value *)output = from_ns(dilated_time_ns(call->args[0], monotonic_ns), TIMESPEC_UNIT);
        break;
    case __NR_gettimeofday:
        if (output) {
            *(struct time_value *)output = to_timeval(dilated_time_ns(CLOCK_REALTIME, monotonic_ns));
        }
        break;
    case __NR_time:
        result = dilated_time_ns(CLOCK_REALTIME, monotonic_ns) / NS_PER_S;
        if (output) {
            *(i64 *)output = result;
        }
        break;
    case __NR_times:  // the result counts ticks since an arbitrary moment, so this adds those that were gained
        result += (dilated_time_ns(CLOCK_MONOTONIC, monotonic_ns) - monotonic_ns) / NS_PER_CLOCK_TICK;
        break;
    case __NR_sysinfo:  // the kernel rounds the uptime up
        ((struct sysinfo *)output)->uptime = dilated_time_ns(CLOCK_BOOTTIME, monotonic_ns) / NS_PER_S + 1;
        break;
    }
    return result;
}
