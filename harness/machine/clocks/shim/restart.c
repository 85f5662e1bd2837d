// Restarts system calls that would not have been interrupted without tracing.
//
// Tracing wakes a blocked thread in two cases: when the tracer stops it in order to patch code, and when it gets a
// signal that it ignores, which the kernel discards only for a thread that is not traced. The kernel restarts most
// calls afterward, but epoll_wait, socket calls with a timeout and a few others fail with EINTR.
//
// The tracer replaces that result with ERESTARTNOHAND, for which the kernel restarts the call unless a signal handler
// runs first. A call with a timeout restarts in the payload, which knows how much of the timeout is left.
#include "restart.h"

#include <asm/signal.h>

#include "payload/timed_calls.h"
#include "tracee.h"

enum { ERESTARTNOHAND = 514 };

#define SIGNAL_BIT(signal) (1UL << ((signal) - 1))
#define IGNORED_BY_DEFAULT (SIGNAL_BIT(SIGCHLD) | SIGNAL_BIT(SIGCONT) | SIGNAL_BIT(SIGURG) | SIGNAL_BIT(SIGWINCH))

// Returns a set of signals from the text of /proc/PID/status.
static uint64_t signal_set(const char *status, const char *label) {
    for (; *status; status++) {
        if (starts_with(status, label)) {
            status += string_length(label);
            return parse_hexadecimal(&status);
        }
    }
    return 0;
}

static bool is_ignored(int tid, int signal) {
    static char status[16384];
    read_proc_file(tid, "status", status, sizeof status);
    uint64_t ignored = signal_set(status, "\nSigIgn:\t");
    uint64_t caught = signal_set(status, "\nSigCgt:\t");
    return (ignored | (IGNORED_BY_DEFAULT & ~caught)) & SIGNAL_BIT(signal);
}

// Returns whether a call fails with EINTR although repeating it is harmless, and has no timeout to shorten.
static bool is_endless_wait(const struct registers *registers) {
    struct system_call call = {
        registers->orig_rax,
        {registers->rdi, registers->rsi, registers->rdx, registers->r10, registers->r8, registers->r9},
    };
    switch (timed_call(call.number).handling) {
    case WAIT_MILLISECONDS:
    case WAIT_DURATION:
    case WAIT_COUNTDOWN:
    case ENDLESS_WAIT:
        return !needs_payload(&call);
    default:
        return false;
    }
}

static bool is_socket_call(const struct registers *registers) {
    enum handling handling = timed_call(registers->orig_rax).handling;
    return handling == SOCKET_RECEIVE || handling == SOCKET_SEND;
}

static bool is_interrupted(const struct registers *registers) {
    if (registers->orig_rax == __NR_io_pgetevents) {  // the kernel restarts this call, but with its whole timeout
        return registers->rax == -ERESTARTNOHAND;
    }
    return registers->orig_rax != NO_SYSCALL && registers->rax == -EINTR;
}

// Changes a copy of the registers so that the thread continues its call. Returns false if they need no change.
static bool prepare_restart(int tid, struct registers *registers) {
    if (!is_interrupted(registers)) {
        return false;
    }
    struct shim_state state;
    if (registers->rip == REMOTE_ADDRESS(after_resumable_syscall)) {
        registers->rip = REMOTE_ADDRESS(resumable_syscall_interrupted);
    } else if (is_socket_call(registers) && read_shim_state(tid, &state)) {
        registers->rcx = registers->rip;
        registers->rip = REMOTE_ADDRESS(socket_call_interrupted);
    } else if (!is_endless_wait(registers)) {
        return false;
    }
    registers->rax = -ERESTARTNOHAND;
    return true;
}

void undo_interruption(int tid) {
    struct registers registers;
    if (get_registers(tid, &registers) == 0 && prepare_restart(tid, &registers)) {
        set_registers(tid, &registers);
    }
}

void undo_interruption_by_signal(int tid, int signal) {
    struct registers registers;
    if (get_registers(tid, &registers) == 0 && prepare_restart(tid, &registers) && is_ignored(tid, signal)) {
        set_registers(tid, &registers);
    }
}

void keep_interruption(int tid) {
    struct registers registers;
    if (get_registers(tid, &registers) == 0 && registers.rax == -EINTR) {
        registers.orig_rax = NO_SYSCALL;
        set_registers(tid, &registers);
    }
}
