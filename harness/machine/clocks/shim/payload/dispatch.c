// Passes an intercepted system call from trampoline.S to its handler.
#include "clocks.h"
#include "handlers.h"
#include "kernel.h"

static i64 dispatch(struct system_call *call) {
    struct timed_call row = timed_call(call->number);
    switch (row.handling) {
    case WAIT_MILLISECONDS:
        return wait_milliseconds(call, row.time_index);
    case WAIT_DURATION:
    case WAIT_COUNTDOWN:
        return wait_duration(call, row.time_index);
    case WAIT_DEADLINE:
        return wait_deadline(call, row.time_index, CLOCK_REALTIME);
    case WAIT_ON_CLOCK:
        return wait_deadline(call, row.time_index, call->args[row.time_index + 1]);
    case FUTEX:
        return wait_on_futex(call, row.time_index);
    case SLEEP:
        return sleep_on_clock(call, row.time_index);
    case CREATE_TIMER:
        return create_timer(call);
    case DELETE_TIMER:
        return delete_timer(call);
    case SET_TIMER:
        return set_timer(call, row.time_index);
    case GET_TIMER:
        return get_timer(call, row.time_index);
    case ALARM:
        return set_alarm(call);
    case SET_SOCKET_OPTION:
        return set_socket_option(call, row.time_index);
    case GET_SOCKET_OPTION:
        return get_socket_option(call, row.time_index);
    case READ_CLOCK:
        return read_clock(call, row.time_index);
    default:
        return call_kernel(call);
    }
}

// The filter traps a few calls that need no scaling, such as an option of another protocol with the same number.
i64 handle_call(const struct system_call *registers) {
    struct system_call call = *registers;
    return needs_payload(&call) ? dispatch(&call) : call_kernel(&call);
}
