// The handlers that dispatch.c chooses from. Each makes a system call for the program and returns its result.
// A handler may change `call`, which is a copy of the program's registers, but not the memory that it points to,
// except where the kernel would.
#pragma once

#include "timed_calls.h"

// waits.c
i64 wait_milliseconds(struct system_call *call, int time_index);
i64 wait_duration(struct system_call *call, int time_index);
i64 wait_deadline(struct system_call *call, int time_index, int clock_id);
i64 wait_on_futex(struct system_call *call, int time_index);
i64 sleep_on_clock(struct system_call *call, int time_index);
i64 resume_socket_call(struct system_call *call);

// timers.c
i64 create_timer(struct system_call *call);
i64 delete_timer(struct system_call *call);
i64 set_timer(struct system_call *call, int time_index);
i64 get_timer(struct system_call *call, int time_index);
i64 set_alarm(struct system_call *call);

// socket_options.c
i64 set_socket_option(struct system_call *call, int time_index);
i64 get_socket_option(struct system_call *call, int time_index);

// clock_calls.c
i64 read_clock(struct system_call *call, int time_index);
