// Scales the socket options that are timeouts, in both directions.
#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

enum { SIZE_INDEX = 4 };  // the argument that is the size of the value, or that points to it

struct linger {
    int is_enabled;
    int seconds;
};

union option_value {
    struct time_value timeval;
    struct linger linger;
    int integer;  // seconds or milliseconds
};

static int size_of(enum option_format format) {
    if (format == OPTION_TIMEVAL) {
        return sizeof(struct time_value);
    }
    return format == OPTION_LINGER ? sizeof(struct linger) : sizeof(int);
}

// Zero and negative values have special meanings, or are invalid.
static int true_integer(int timeout) {
    return timeout > 0 ? true_duration(timeout) : timeout;
}

static int dilated_integer(int timeout) {
    i64 dilated = dilated_duration(timeout);
    return dilated < INT32_MAX ? dilated : INT32_MAX;
}

i64 set_socket_option(struct system_call *call, int time_index) {
    enum option_format format = find_timeout_option(call)->format;
    const union option_value *requested = (void *)call->args[time_index];
    if ((int)call->args[SIZE_INDEX] < size_of(format) || !is_readable(requested, size_of(format))) {
        return call_kernel(call);
    }
    union option_value value;
    if (format == OPTION_TIMEVAL) {
        value.timeval = true_time_value(requested->timeval, TIMEVAL_UNIT);
    } else if (format == OPTION_LINGER) {
        value.linger = (struct linger){requested->linger.is_enabled, true_integer(requested->linger.seconds)};
    } else {
        value.integer = true_integer(requested->integer);
    }
    call->args[time_index] = (i64)&value;
    call->args[SIZE_INDEX] = size_of(format);
    return call_kernel(call);
}

i64 get_socket_option(struct system_call *call, int time_index) {
    enum option_format format = find_timeout_option(call)->format;
    i64 error = call_kernel(call);
    if (error || *(int *)call->args[SIZE_INDEX] < size_of(format)) {
        return error;
    }
    union option_value *value = (void *)call->args[time_index];
    if (format == OPTION_TIMEVAL) {
        value->timeval = dilated_time_value(value->timeval, TIMEVAL_UNIT);
    } else if (format == OPTION_LINGER) {
        value->linger.seconds = dilated_integer(value->linger.seconds);
    } else {
        value->integer = dilated_integer(value->integer);
    }
    return 0;
}
