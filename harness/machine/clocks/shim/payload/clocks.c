// The dilated clocks, which replace those of the vDSO, and conversions between dilated and true time.
#include "clocks.h"

#include "kernel.h"

#define MAX_SECONDS 9000000000L          // about 285 years, which is just below INT64_MAX nanoseconds
#define FOREVER_NS 4000000000000000000L  // about 127 years, which leaves room to add the time of day
#define RATE_FRACTION_BITS 32
#define MAX_READING_GAP_NS 1000000

// payload.ld puts this at the start of the payload.
struct shim_state shim_state __attribute__((section(".data.shim_state")));

// Arithmetic

static i64 multiply_by_rate(i64 duration, i64 rate) {
    __int128 product = (__int128)duration * rate >> RATE_FRACTION_BITS;
    return product > INT64_MAX ? INT64_MAX : product;
}

// Rounds up, and limits the result to FOREVER_NS.
static i64 divide_by_rate(i64 duration, i64 rate) {
    // The dividend is duration * 2^32. A 128-bit division in C would call libgcc, so this uses idiv directly.
    i64 high = duration >> RATE_FRACTION_BITS;
    i64 low = (uint64_t)duration << RATE_FRACTION_BITS;
    i64 high_magnitude = high < 0 ? -high : high;
    if (high_magnitude >= rate / 2) {  // idiv would trap on overflow
        return duration < 0 ? -FOREVER_NS : FOREVER_NS;
    }
    i64 quotient;
    i64 remainder;
    __asm__("idivq %3" : "=a"(quotient), "=d"(remainder) : "d"(high), "r"(rate), "a"(low) : "cc");
    if (quotient >= FOREVER_NS) {
        return FOREVER_NS;
    }
    return remainder > 0 ? quotient + 1 : quotient;
}

bool is_scalable(struct time_value value, enum time_unit unit) {
    bool is_fraction_valid = value.fraction >= 0 && value.fraction < NS_PER_S / unit;
    return is_fraction_valid && value.seconds >= 0 && value.seconds <= MAX_SECONDS;
}

i64 to_ns(struct time_value value, enum time_unit unit) {
    return value.seconds * NS_PER_S + value.fraction * unit;
}

struct time_value from_ns(i64 ns, enum time_unit unit) {
    uint64_t rounded_ns = (uint64_t)ns + unit - 1;
    return (struct time_value){rounded_ns / NS_PER_S, rounded_ns % NS_PER_S / unit};
}

struct time_value to_timeval(i64 time_ns) {
    return (struct time_value){time_ns / NS_PER_S, time_ns % NS_PER_S / TIMEVAL_UNIT};
}

// Clocks

static const struct clock_map *active_map(enum dilated_clock clock) {
    i64 generation = *(volatile i64 *)&shim_state.generation;
    return &shim_state.banks[generation & 1][clock];
}

enum dilated_clock dilated_clock_of(int clock_id) {
    switch (clock_id) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE:
    case CLOCK_REALTIME_ALARM:
    case CLOCK_TAI:
        return REALTIME;
    case CLOCK_MONOTONIC:
    case CLOCK_MONOTONIC_COARSE:
        return MONOTONIC;
    case CLOCK_MONOTONIC_RAW:
        return MONOTONIC_RAW;
    case CLOCK_BOOTTIME:
    case CLOCK_BOOTTIME_ALARM:
        return BOOTTIME;
    default:
        return NOT_DILATED;
    }
}

i64 true_time_ns(int clock_id) {
    struct time_value now;
    KERNEL_CALL(clock_gettime, clock_id, &now);
    return to_ns(now, TIMESPEC_UNIT);
}

i64 fast_monotonic_ns(void) {
    if (!shim_state.can_use_vdso) {
        return true_time_ns(CLOCK_MONOTONIC);
    }
    struct time_value now;
    shim_state.vdso_clock_gettime(CLOCK_MONOTONIC, &now);
    return to_ns(now, TIMESPEC_UNIT);
}

// Returns how far one true clock is ahead of another. It errs upward, which can only extend a wait.
static i64 true_offset_ns(int clock_id, int base_clock_id) {
    for (;;) {
        i64 base_ns = true_time_ns(base_clock_id);
        i64 offset_ns = true_time_ns(clock_id) - base_ns;
        bool was_preempted = true_time_ns(base_clock_id) - base_ns > MAX_READING_GAP_NS;
        if (!was_preempted) {
            return offset_ns;
        }
    }
}

// CLOCK_TAI is ahead of the time of day by a whole number of seconds.
static i64 leap_seconds_ns(int clock_id) {
    return clock_id == CLOCK_TAI ? true_offset_ns(CLOCK_TAI, CLOCK_REALTIME) / NS_PER_S * NS_PER_S : 0;
}

i64 dilated_time_ns(int clock_id, i64 monotonic_ns) {
    const struct clock_map *map = active_map(dilated_clock_of(clock_id));
    i64 elapsed_ns = monotonic_ns - map->origin_ns;
    return map->start_ns + multiply_by_rate(elapsed_ns, map->rate) + leap_seconds_ns(clock_id);
}

// Conversions

i64 true_duration(i64 dilated) {
    return divide_by_rate(dilated, active_map(MONOTONIC)->rate);
}

// Several dilated durations have the same true one. This returns the roundest of them, so that a program that
// sets an interval of one second reads back one second at any speed.
i64 dilated_duration(i64 duration) {
    if (duration <= 0) {
        return duration;
    }
    i64 rate = active_map(MONOTONIC)->rate;
    i64 too_short = multiply_by_rate(duration - 1, rate);
    i64 longest = multiply_by_rate(duration, rate);
    i64 roundest = longest;
    for (i64 step = 10; step <= NS_PER_S && longest / step * step > too_short; step *= 10) {
        roundest = longest / step * step;
    }
    return roundest;
}

struct time_value true_time_value(struct time_value dilated, enum time_unit unit) {
    return is_scalable(dilated, unit) ? from_ns(true_duration(to_ns(dilated, unit)), unit) : dilated;
}

struct time_value dilated_time_value(struct time_value duration, enum time_unit unit) {
    if (!is_scalable(duration, unit)) {
        return duration;
    }
    i64 units_per_s = NS_PER_S / unit;
    i64 units = dilated_duration(duration.seconds * units_per_s + duration.fraction);
    return (struct time_value){units / units_per_s, units % units_per_s};
}

i64 true_deadline_ns(i64 deadline_ns, int clock_id) {
    if (deadline_ns == 0) {  // for a timer, this means "disarm"
        return 0;
    }
    enum dilated_clock clock = dilated_clock_of(clock_id);
    const struct clock_map *map = active_map(clock);
    i64 leap_ns = leap_seconds_ns(clock_id);
    i64 true_ns = map->origin_ns + divide_by_rate(deadline_ns - leap_ns - map->start_ns, map->rate) + leap_ns;
    if (clock == REALTIME || clock == BOOTTIME) {
        true_ns += true_offset_ns(clock == REALTIME ? CLOCK_REALTIME : CLOCK_BOOTTIME, CLOCK_MONOTONIC);
    }
    return true_ns < 1 ? 1 : true_ns;
}

// The functions of the vDSO

int dilated_clock_gettime(int clock_id, struct time_value *result) {
    if (dilated_clock_of(clock_id) == NOT_DILATED) {
        return KERNEL_CALL(clock_gettime, clock_id, result);
    }
    if (clock_id == CLOCK_REALTIME_ALARM || clock_id == CLOCK_BOOTTIME_ALARM) {
        int error = KERNEL_CALL(clock_gettime, clock_id, result);  // these clocks exist only with a hardware clock
        if (error) {
            return error;
        }
    }
    *result = from_ns(dilated_time_ns(clock_id, fast_monotonic_ns()), TIMESPEC_UNIT);
    return 0;
}

int dilated_gettimeofday(struct time_value *result, i64 *time_zone) {
    if (result) {
        *result = to_timeval(dilated_time_ns(CLOCK_REALTIME, fast_monotonic_ns()));
    }
    if (time_zone) {
        *time_zone = 0;
    }
    return 0;
}

i64 dilated_time(i64 *result) {
    i64 seconds = dilated_time_ns(CLOCK_REALTIME, fast_monotonic_ns()) / NS_PER_S;
    if (result) {
        *result = seconds;
    }
    return seconds;
}
