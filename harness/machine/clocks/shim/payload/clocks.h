// The dilated clocks, and conversions between dilated and true time.
#pragma once

#include <linux/time.h>

#include "../payload.h"

#define NS_PER_S 1000000000L

// The unit of `time_value.fraction`, in nanoseconds.
enum time_unit { TIMESPEC_UNIT = 1, TIMEVAL_UNIT = 1000 };

// Returns the clock that a POSIX clock follows. Clocks that count CPU time follow none.
enum dilated_clock dilated_clock_of(int clock_id);

// Reads a true clock with a system call.
i64 true_time_ns(int clock_id);

// Reads the true monotonic clock through the vDSO. That is faster, but needs over 100 bytes of stack.
i64 fast_monotonic_ns(void);

// Returns what a dilated clock shows when the true monotonic clock shows `monotonic_ns`.
i64 dilated_time_ns(int clock_id, i64 monotonic_ns);

// Converts a time of day to a timeval, rounding down.
struct time_value to_timeval(i64 time_ns);

// Converts a duration in any unit. The result is rounded up, because a wait must never end early.
i64 true_duration(i64 dilated);

// The inverse of `true_duration`.
i64 dilated_duration(i64 duration);

// Converts a deadline on a dilated clock to the same moment on the true clock with the same ID.
i64 true_deadline_ns(i64 deadline_ns, int clock_id);

// Returns whether the kernel accepts a value, and whether it fits into 64 bits as nanoseconds. All other values
// go to the kernel unchanged, which rejects them or waits for centuries.
bool is_scalable(struct time_value value, enum time_unit unit);

i64 to_ns(struct time_value value, enum time_unit unit);

// Rounds up, so that a short timeout does not become zero, which has a special meaning.
struct time_value from_ns(i64 ns, enum time_unit unit);

// These convert a duration that is given as a timespec or a timeval.
struct time_value true_time_value(struct time_value dilated, enum time_unit unit);
struct time_value dilated_time_value(struct time_value duration, enum time_unit unit);
