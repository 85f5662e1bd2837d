// Which system calls involve time, and how the shim handles each of them.
#pragma once

#include "../runtime.h"

struct system_call {
    i64 number;
    i64 args[6];
};

enum handling {
    UNTIMED,

    // The payload handles these calls if they have a timeout (waits.c).
    WAIT_MILLISECONDS,  // the timeout is an int
    WAIT_DURATION,      // the timeout is a pointer to a duration
    WAIT_COUNTDOWN,     // the same, and the kernel replaces the duration with the time that is left
    WAIT_DEADLINE,      // the timeout is a pointer to a time of day
    WAIT_ON_CLOCK,      // the timeout is a pointer to a deadline, and the next argument is its clock
    FUTEX,              // the timeout is a duration or a deadline, depending on the operation
    SLEEP,              // the timeout is a duration or a deadline, and the next argument receives the time left

    // The payload handles these calls (timers.c, socket_options.c and clock_calls.c).
    CREATE_TIMER,
    DELETE_TIMER,
    SET_TIMER,  // the next argument receives the previous setting
    GET_TIMER,
    ALARM,
    SET_SOCKET_OPTION,
    GET_SOCKET_OPTION,
    READ_CLOCK,

    // These calls go to the kernel unchanged. The tracer restarts them after a spurious EINTR (../restart.c).
    SOCKET_RECEIVE,  // on a socket, the timeout is SO_RCVTIMEO, which was scaled when it was set
    SOCKET_SEND,     // the same with SO_SNDTIMEO
    ENDLESS_WAIT,    // there is no timeout

    // This call fails with ENOSYS.
    DISABLED,

    // The shim leaves these calls alone.
    CPU_TIME,    // computation does not get faster
    TRUE_TIME,   // the time cannot be scaled; docs/reference/limits.md lists these calls
    SETS_CLOCK,  // sets the clock of the whole machine, so no test may ever make this call
};

struct timed_call {
    uint8_t handling;
    uint8_t time_index;  // the argument that is the time, or that points to it
};

enum { SYSCALL_NUMBER_LIMIT = 456 };

// Returns the row of the table for any number.
struct timed_call timed_call(i64 number);

// Returns whether the payload has to handle a call. ../filter.c must trap every call for which this is true.
bool needs_payload(const struct system_call *call);

// The futex operations that have a timeout. The others use that argument for something else.
enum { FUTEX_OPERATION_MASK = 0x7f };
extern const uint8_t TIMED_FUTEX_OPERATIONS[5];

// The socket options that are timeouts.
enum option_format { OPTION_TIMEVAL, OPTION_INT, OPTION_LINGER };
struct timeout_option {
    uint8_t level;
    uint8_t name;
    uint8_t format;
};
extern const struct timeout_option TIMEOUT_OPTIONS[8];

// Returns the option of a setsockopt or getsockopt call, or NULL if it is not a timeout.
const struct timeout_option *find_timeout_option(const struct system_call *call);
