// Every x86-64 system call that takes or returns a time.
//
// The seccomp filter, the payload and the tracer all follow this table, and tests/machine/clocks/test_timed_calls.py
// fails unless each row that they act on has a test. The rows come from arch/x86/entry/syscalls/syscall_64.tbl
// and include/linux/syscalls.h of Linux 6.12.
#include "timed_calls.h"

#include <asm/socket.h>
#include <linux/futex.h>

#include "clocks.h"

#ifndef __NR_futex_wait  // added in Linux 6.7
#define __NR_futex_wait 455
#endif

// The kernel's headers for these constants depend on libc.
enum { SOL_TCP = 6, TCP_KEEPIDLE = 4, TCP_KEEPINTVL = 5, TCP_USER_TIMEOUT = 18 };

static const struct timed_call TIMED_CALLS[SYSCALL_NUMBER_LIMIT] = {
    // Waits
    [__NR_poll] = {WAIT_MILLISECONDS, 2},
    [__NR_epoll_wait] = {WAIT_MILLISECONDS, 3},
    [__NR_epoll_pwait] = {WAIT_MILLISECONDS, 3},
    [__NR_epoll_pwait2] = {WAIT_DURATION, 3},
    [__NR_rt_sigtimedwait] = {WAIT_DURATION, 2},
    [__NR_semtimedop] = {WAIT_DURATION, 3},
    [__NR_io_getevents] = {WAIT_DURATION, 4},
    [__NR_io_pgetevents] = {WAIT_DURATION, 4},
    [__NR_select] = {WAIT_COUNTDOWN, 4},
    [__NR_pselect6] = {WAIT_COUNTDOWN, 4},
    [__NR_ppoll] = {WAIT_COUNTDOWN, 2},
    [__NR_recvmmsg] = {WAIT_COUNTDOWN, 4},
    [__NR_mq_timedsend] = {WAIT_DEADLINE, 4},
    [__NR_mq_timedreceive] = {WAIT_DEADLINE, 4},
    [__NR_futex_waitv] = {WAIT_ON_CLOCK, 3},
    [__NR_futex_wait] = {WAIT_ON_CLOCK, 4},
    [__NR_futex] = {FUTEX, 3},
    [__NR_nanosleep] = {SLEEP, 0},
    [__NR_clock_nanosleep] = {SLEEP, 2},
    [__NR_semop] = {ENDLESS_WAIT},

    // Timers. Those that count CPU time are not scaled.
    [__NR_timer_create] = {CREATE_TIMER},
    [__NR_timer_delete] = {DELETE_TIMER},
    [__NR_timer_settime] = {SET_TIMER, 2},
    [__NR_timerfd_settime] = {SET_TIMER, 2},
    [__NR_setitimer] = {SET_TIMER, 1},
    [__NR_timer_gettime] = {GET_TIMER, 1},
    [__NR_timerfd_gettime] = {GET_TIMER, 1},
    [__NR_getitimer] = {GET_TIMER, 1},
    [__NR_alarm] = {ALARM},

    // Clocks. Programs usually call the first three through the vDSO.
    [__NR_clock_gettime] = {READ_CLOCK, 1},
    [__NR_gettimeofday] = {READ_CLOCK, 0},
    [__NR_time] = {READ_CLOCK, 0},
    [__NR_times] = {READ_CLOCK},    // its result, but not the CPU times
    [__NR_sysinfo] = {READ_CLOCK},  // the uptime

    // Socket timeouts, and the calls that they apply to
    [__NR_setsockopt] = {SET_SOCKET_OPTION, 3},
    [__NR_getsockopt] = {GET_SOCKET_OPTION, 3},
    [__NR_accept] = {SOCKET_RECEIVE},
    [__NR_accept4] = {SOCKET_RECEIVE},
    [__NR_read] = {SOCKET_RECEIVE},
    [__NR_readv] = {SOCKET_RECEIVE},
    [__NR_preadv2] = {SOCKET_RECEIVE},
    [__NR_splice] = {SOCKET_RECEIVE},
    [__NR_recvfrom] = {SOCKET_RECEIVE},
    [__NR_recvmsg] = {SOCKET_RECEIVE},  // the timestamps of packets (SO_TIMESTAMP) are true times
    [__NR_connect] = {SOCKET_SEND},
    [__NR_write] = {SOCKET_SEND},
    [__NR_writev] = {SOCKET_SEND},
    [__NR_pwritev2] = {SOCKET_SEND},
    [__NR_sendto] = {SOCKET_SEND},
    [__NR_sendmsg] = {SOCKET_SEND},
    [__NR_sendmmsg] = {SOCKET_SEND},
    [__NR_sendfile] = {SOCKET_SEND},

    // io_uring passes timeouts through shared memory, where they cannot be scaled. Programs fall back to epoll.
    [__NR_io_uring_setup] = {DISABLED},
    [__NR_io_uring_enter] = {TRUE_TIME},
    [__NR_io_uring_register] = {TRUE_TIME},

    // The timestamps of files and of System V IPC objects
    [__NR_stat] = {TRUE_TIME},
    [__NR_lstat] = {TRUE_TIME},
    [__NR_fstat] = {TRUE_TIME},
    [__NR_newfstatat] = {TRUE_TIME},
    [__NR_statx] = {TRUE_TIME},
    [__NR_utime] = {TRUE_TIME},
    [__NR_utimes] = {TRUE_TIME},
    [__NR_futimesat] = {TRUE_TIME},
    [__NR_utimensat] = {TRUE_TIME},
    [__NR_msgctl] = {TRUE_TIME},
    [__NR_semctl] = {TRUE_TIME},
    [__NR_shmctl] = {TRUE_TIME},

    // Times that belong to other parts of the kernel
    [__NR_clock_getres] = {TRUE_TIME},
    [__NR_ioctl] = {TRUE_TIME},   // devices, such as the read timeout of a terminal
    [__NR_prctl] = {TRUE_TIME},   // timer slack
    [__NR_keyctl] = {TRUE_TIME},  // the expiry of keys
    [__NR_quotactl] = {TRUE_TIME},
    [__NR_quotactl_fd] = {TRUE_TIME},
    [__NR_perf_event_open] = {TRUE_TIME},
    [__NR_bpf] = {TRUE_TIME},

    [__NR_getrusage] = {CPU_TIME},
    [__NR_wait4] = {CPU_TIME},
    [__NR_waitid] = {CPU_TIME},
    [__NR_getrlimit] = {CPU_TIME},
    [__NR_setrlimit] = {CPU_TIME},
    [__NR_prlimit64] = {CPU_TIME},
    [__NR_sched_getattr] = {CPU_TIME},
    [__NR_sched_setattr] = {CPU_TIME},
    [__NR_sched_rr_get_interval] = {CPU_TIME},

    [__NR_settimeofday] = {SETS_CLOCK},
    [__NR_clock_settime] = {SETS_CLOCK},
    [__NR_adjtimex] = {SETS_CLOCK},  // these two also report the true time of day
    [__NR_clock_adjtime] = {SETS_CLOCK},
};

const uint8_t TIMED_FUTEX_OPERATIONS[] = {
    FUTEX_WAIT,
    FUTEX_WAIT_BITSET,
    FUTEX_WAIT_REQUEUE_PI,
    FUTEX_LOCK_PI,
    FUTEX_LOCK_PI2,
};

const struct timeout_option TIMEOUT_OPTIONS[] = {
    {SOL_SOCKET, SO_RCVTIMEO_OLD, OPTION_TIMEVAL},
    {SOL_SOCKET, SO_RCVTIMEO_NEW, OPTION_TIMEVAL},
    {SOL_SOCKET, SO_SNDTIMEO_OLD, OPTION_TIMEVAL},
    {SOL_SOCKET, SO_SNDTIMEO_NEW, OPTION_TIMEVAL},
    {SOL_SOCKET, SO_LINGER, OPTION_LINGER},
    {SOL_TCP, TCP_KEEPIDLE, OPTION_INT},
    {SOL_TCP, TCP_KEEPINTVL, OPTION_INT},
    {SOL_TCP, TCP_USER_TIMEOUT, OPTION_INT},
};

struct timed_call timed_call(i64 number) {
    bool is_in_table = number >= 0 && number < SYSCALL_NUMBER_LIMIT;
    return is_in_table ? TIMED_CALLS[number] : (struct timed_call){UNTIMED};
}

const struct timeout_option *find_timeout_option(const struct system_call *call) {
    int level = call->args[1];
    int name = call->args[2];
    for (size_t i = 0; i < ARRAY_LENGTH(TIMEOUT_OPTIONS); i++) {
        if (TIMEOUT_OPTIONS[i].level == level && TIMEOUT_OPTIONS[i].name == name) {
            return &TIMEOUT_OPTIONS[i];
        }
    }
    return NULL;
}

static bool is_timed_futex_operation(int operation) {
    for (size_t i = 0; i < ARRAY_LENGTH(TIMED_FUTEX_OPERATIONS); i++) {
        if (TIMED_FUTEX_OPERATIONS[i] == operation) {
            return true;
        }
    }
    return false;
}

bool needs_payload(const struct system_call *call) {
    struct timed_call row = timed_call(call->number);
    i64 time = call->args[row.time_index];
    switch (row.handling) {
    case WAIT_MILLISECONDS:
        return (int)time > 0;  // zero means "do not wait", and a negative value means "wait forever"
    case WAIT_DURATION:
    case WAIT_COUNTDOWN:
    case WAIT_DEADLINE:
    case WAIT_ON_CLOCK:
    case SLEEP:
        return time != 0;
    case FUTEX:
        return time != 0 && is_timed_futex_operation(call->args[1] & FUTEX_OPERATION_MASK);
    case SET_SOCKET_OPTION:
    case GET_SOCKET_OPTION:
        return find_timeout_option(call) != NULL;
    case READ_CLOCK:
        return call->number != __NR_clock_gettime || dilated_clock_of(call->args[0]) != NOT_DILATED;
    case CREATE_TIMER:
    case DELETE_TIMER:
    case SET_TIMER:
    case GET_TIMER:
    case ALARM:
        return true;
    default:
        return false;
    }
}
