// Scales interval timers, POSIX timers and timerfds, in both directions.
#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

// An itimerspec or an itimerval.
struct timer_setting {
    struct time_value interval;
    struct time_value expiry;
};

// CPU timers

// The calls on a POSIX timer do not name its clock, so the payload records the timers that count CPU time.
// A slot holds the ID of a timer plus one, and zero if it is free.
struct cpu_timers {
    uint32_t slots_used;  // all later slots are free
    uint32_t slots[CPU_TIMERS_BYTES / sizeof(uint32_t) - 1];
};
#define CPU_TIMERS ((struct cpu_timers *)CPU_TIMERS_ADDRESS)

static uint32_t *find_cpu_timer(int timer_id) {
    for (size_t i = 0; i < CPU_TIMERS->slots_used; i++) {
        if (CPU_TIMERS->slots[i] == (uint32_t)timer_id + 1) {
            return &CPU_TIMERS->slots[i];
        }
    }
    return NULL;
}

static void forget_cpu_timer(int timer_id) {
    uint32_t *slot = find_cpu_timer(timer_id);
    if (slot) {
        *slot = 0;
    }
}

// Returns false if all slots are taken.
static bool record_cpu_timer(int timer_id) {
    for (size_t i = 0; i < ARRAY_LENGTH(CPU_TIMERS->slots); i++) {
        __sync_bool_compare_and_swap(&CPU_TIMERS->slots_used, i, i + 1);
        if (__sync_bool_compare_and_swap(&CPU_TIMERS->slots[i], 0, (uint32_t)timer_id + 1)) {
            return true;
        }
    }
    return false;
}

i64 create_timer(struct system_call *call) {
    i64 error = call_kernel(call);
    if (error) {
        return error;
    }
    int timer_id = *(int *)call->args[2];
    forget_cpu_timer(timer_id);  // a forked child inherits the records, but not the timers
    if (dilated_clock_of(call->args[0]) == NOT_DILATED && !record_cpu_timer(timer_id)) {
        KERNEL_CALL(timer_delete, timer_id);
        return -EAGAIN;
    }
    return 0;
}

i64 delete_timer(struct system_call *call) {
    forget_cpu_timer(call->args[0]);
    return call_kernel(call);
}

// Settings

static bool is_interval_timer(const struct system_call *call) {
    return call->number == __NR_setitimer || call->number == __NR_getitimer;
}

static bool counts_cpu_time(const struct system_call *call) {
    if (is_interval_timer(call)) {
        return (int)call->args[0] != ITIMER_REAL;
    }
    bool is_posix_timer = call->number == __NR_timer_settime || call->number == __NR_timer_gettime;
    return is_posix_timer && find_cpu_timer(call->args[0]);
}

static enum time_unit unit_of(const struct system_call *call) {
    return is_interval_timer(call) ? TIMEVAL_UNIT : TIMESPEC_UNIT;
}

// The kernel reports the expiry as the time that is left, even if it was set as a deadline.
static void dilate_setting(struct timer_setting *setting, enum time_unit unit) {
    setting->interval = dilated_time_value(setting->interval, unit);
    setting->expiry = dilated_time_value(setting->expiry, unit);
}

static const struct timer_setting FAR_FUTURE = {.expiry.seconds = 8000000000};

// Returns the clock of a timer that is set to FAR_FUTURE. The time that is left reveals what that clock shows,
// and clocks that show the same time are interchangeable. Inlining this would need too much stack.
static __attribute__((noinline)) int find_timer_clock(const struct system_call *call) {
    struct timer_setting left;
    i64 get_number = call->number == __NR_timer_settime ? __NR_timer_gettime : __NR_timerfd_gettime;
    call_kernel_with(get_number, call->args[0], (i64)&left, 0, 0, 0);
    i64 shown_ns = to_ns(FAR_FUTURE.expiry, TIMESPEC_UNIT) - to_ns(left.expiry, TIMESPEC_UNIT);
    if (shown_ns <= true_time_ns(CLOCK_MONOTONIC)) {
        return CLOCK_MONOTONIC;
    }
    if (shown_ns <= true_time_ns(CLOCK_BOOTTIME)) {
        return CLOCK_BOOTTIME;
    }
    return shown_ns <= true_time_ns(CLOCK_REALTIME) ? CLOCK_REALTIME : CLOCK_TAI;
}

// Sets a timer to a deadline, which is on the clock that the timer was created with. A timerfd may come from
// another process, so that clock cannot be recorded. Instead, this sets the timer twice, first to find its clock.
static i64 set_timer_deadline(struct system_call *call, struct timer_setting *setting) {
    i64 timer = call->args[0];
    i64 flags = call->args[1];
    i64 error = call_kernel_with(call->number, timer, flags, (i64)&FAR_FUTURE, call->args[3], 0);
    if (error && error != -ECANCELED) {  // with ECANCELED, a timerfd reports a clock change but is still set
        return error;
    }
    int clock_id = find_timer_clock(call);
    setting->expiry = from_ns(true_deadline_ns(to_ns(setting->expiry, TIMESPEC_UNIT), clock_id), TIMESPEC_UNIT);
    i64 result = call_kernel_with(call->number, timer, flags, (i64)setting, 0, 0);
    return error ? error : result;
}

static i64 set_scaled_timer(struct system_call *call, int time_index) {
    const struct timer_setting *requested = (void *)call->args[time_index];
    if (!is_readable(requested, sizeof *requested)) {
        return call_kernel(call);
    }
    enum time_unit unit = unit_of(call);
    struct timer_setting setting = {true_time_value(requested->interval, unit), requested->expiry};
    call->args[time_index] = (i64)&setting;

    bool is_deadline = !is_interval_timer(call) && call->args[1] & TIMER_ABSTIME;  // or TFD_TIMER_ABSTIME
    if (!is_deadline) {
        setting.expiry = true_time_value(setting.expiry, unit);
        return call_kernel(call);
    }
    // A call that the kernel will reject must leave the timer as it was.
    bool is_valid = is_scalable(setting.interval, unit) && is_scalable(setting.expiry, unit);
    return is_valid && to_ns(setting.expiry, unit) != 0 ? set_timer_deadline(call, &setting) : call_kernel(call);
}

i64 set_timer(struct system_call *call, int time_index) {
    if (counts_cpu_time(call)) {
        return call_kernel(call);
    }
    struct timer_setting *previous = (void *)call->args[time_index + 1];
    i64 error = set_scaled_timer(call, time_index);
    if (!error && previous) {
        dilate_setting(previous, unit_of(call));
    }
    return error;
}

i64 get_timer(struct system_call *call, int time_index) {
    i64 error = call_kernel(call);
    if (!error && !counts_cpu_time(call)) {
        dilate_setting((void *)call->args[time_index], unit_of(call));
    }
    return error;
}

// alarm takes whole seconds, which is too coarse after scaling. It sets the same timer as setitimer.
i64 set_alarm(struct system_call *call) {
    struct time_value delay = {.seconds = (uint32_t)call->args[0]};
    struct timer_setting setting = {.expiry = true_time_value(delay, TIMEVAL_UNIT)};
    KERNEL_CALL(setitimer, ITIMER_REAL, &setting, &setting);

    // Like the kernel, this rounds to the nearest second, but never reports a pending alarm as zero.
    struct time_value left = dilated_time_value(setting.expiry, TIMEVAL_UNIT);
    bool rounds_up = left.fraction * TIMEVAL_UNIT >= NS_PER_S / 2 || (left.seconds == 0 && left.fraction > 0);
    return left.seconds + rounds_up;
}
