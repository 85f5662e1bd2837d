// The ptrace event loop.
#include "tracer.h"

#include <asm/signal.h>
#include <linux/prctl.h>
#include <linux/wait.h>

#include "inject.h"
#include "patch.h"
#include "payload.h"
#include "restart.h"
#include "threads.h"
#include "tracee.h"

enum { STDIN, STDOUT, STDERR };
enum { READ_END, WRITE_END };
enum { MAX_ATTACH_ATTEMPTS = 100, ANY_PROCESS = -1 };

// Handles a stop by the seccomp filter: the thread is about to make a system call that involves a time.
static void handle_filtered_call(int tid) {
    struct shim_state state;
    struct registers registers;
    if (!read_shim_state(tid, &state) || get_registers(tid, &registers) != 0) {
        return;
    }
    if (registers.rip >= state.vdso_start && registers.rip < state.vdso_end) {
        // The payload is reading the true clock, and this machine's clock source makes the vDSO ask the kernel.
        // The call proceeds unchanged, and from now on the payload asks the kernel itself.
        write_memory(tid, REMOTE_STATE(can_use_vdso), &(bool){false}, sizeof(bool));
        return;
    }
    patch_call_site(tid, registers.rip, &state);

    // Cancel the system call, and continue in the payload.
    registers.rcx = registers.rip;
    registers.rip = REMOTE_ADDRESS(enter_from_tracer);
    registers.rax = registers.orig_rax;
    registers.orig_rax = NO_SYSCALL;
    set_registers(tid, &registers);
}

static void handle_exec(int pid) {
    // The event arrives inside execve, whose result would overwrite rax. So first run to the end of that call.
    ptrace_request(PTRACE_SYSCALL, pid, 0, NULL);
    struct registers registers;
    if (wait_for_stop(pid) && get_registers(pid, &registers) == 0) {
        inject_payload(pid, &registers, JUST_EXECUTED);
    }
}

// Handles what wait4 has reported for a thread, and resumes the thread.
static void handle_event(int tid, int wait_status) {
    if (!is_stop(wait_status)) {
        return;
    }
    int event = wait_status >> 16;
    int signal = (wait_status >> 8) & 0xff;
    if (event == PTRACE_EVENT_STOP && signal != SIGNAL_TRAP) {
        // A group-stop, as after SIGSTOP. The thread must stay stopped until the process gets SIGCONT.
        keep_interruption(tid);
        ptrace_request(PTRACE_LISTEN, tid, 0, NULL);
        return;
    }
    bool is_signal_delivery = event == 0;
    if (event == PTRACE_EVENT_SECCOMP) {
        handle_filtered_call(tid);
    } else if (event == PTRACE_EVENT_EXEC) {
        handle_exec(tid);
    } else if (event == PTRACE_EVENT_STOP) {
        undo_interruption(tid);
    } else if (is_signal_delivery) {
        undo_interruption_by_signal(tid, signal);
    }
    resume(tid, is_signal_delivery ? signal : 0);
}

static void release_held_threads(void) {
    struct held_thread thread;
    while (pop_held_thread(&thread)) {
        handle_event(thread.tid, thread.wait_status);
    }
}

// Converts a status from wait4 to an exit status, in the way that shells do.
static int exit_status_of(int wait_status) {
    int signal = wait_status & 0x7f;
    return signal ? 128 + signal : (wait_status >> 8) & 0xff;
}

// Handles events until no tracee is left, and returns the exit status of the last one.
static int run_event_loop(void) {
    int last_exit = 0;
    int tid;
    int wait_status;
    while ((tid = SYSCALL(wait4, ANY_PROCESS, &wait_status, __WALL)) > 0) {
        if (!is_stop(wait_status)) {
            last_exit = wait_status;
        }
        handle_event(tid, wait_status);
        release_held_threads();
    }
    return exit_status_of(last_exit);
}

static bool try_to_inject(int pid) {
    struct registers registers;
    if (!hold_thread(pid) || !hold_other_threads(pid) || get_registers(pid, &registers) != 0) {
        return false;
    }
    return inject_payload(pid, &registers, ALREADY_RUNNING);
}

// Attaches to a running process. Returns 0, or a negated errno value.
static i64 attach(int pid) {
    i64 error = seize(pid);
    if (error) {
        return error;
    }
    for (int attempt = 0; attempt < MAX_ATTACH_ATTEMPTS; attempt++) {
        bool is_injected = try_to_inject(pid);
        release_held_threads();
        if (is_injected) {
            return 0;
        }
    }
    return -EBUSY;
}

static i64 attach_all(char **pids) {
    for (; *pids; pids++) {
        const char *digits = *pids;
        i64 error = attach(parse_integer(&digits));
        if (error && error != -ESRCH) {  // a process that has just exited needs no tracer
            return error;
        }
    }
    return 0;
}

// The main function of the tracer process. It writes the result of attaching to the pipe.
static _Noreturn void run_tracer(int caller_pid, char **pids, const int pipe_fds[2]) {
    // Signals that are meant for the program must not end the tracer, which exits with its last tracee.
    i64 all_signals = -1;
    SYSCALL(setsid, 0);
    SYSCALL(rt_sigprocmask, SIG_BLOCK, &all_signals, NULL, sizeof all_signals);
    SYSCALL(chdir, "/");  // so that the data directory of a node can be unmounted
    SYSCALL(prctl, PR_SET_NAME, "timeshim");

    bool traces_caller = pids[0] == NULL;
    i64 error = traces_caller ? seize(caller_pid) : attach_all(pids);
    SYSCALL(write, pipe_fds[WRITE_END], &error, sizeof error);

    SYSCALL(close, STDIN);
    SYSCALL(close, STDOUT);
    SYSCALL(close, pipe_fds[READ_END]);
    SYSCALL(close, pipe_fds[WRITE_END]);
    // When a program is launched, stderr is its log. Otherwise it is a pipe that the harness reads to its end.
    if (!traces_caller) {
        SYSCALL(close, STDERR);
    }
    exit_process(error ? EXIT_CANNOT_RUN : run_event_loop());
}

// Yama (see ../yama.py) denies access to any process that is not a descendant, unless that process names the
// accessor or one of its ancestors. Zero revokes the permission. Without Yama this fails and is not needed.
static void allow_ptrace_by(int pid) {
    SYSCALL(prctl, PR_SET_PTRACER, pid);
}

void start_tracer(char **pids) {
    int caller_pid = SYSCALL(getpid, 0);
    int parent_pid = SYSCALL(getppid, 0);
    const char *first_pid = pids[0];
    bool traces_caller = first_pid == NULL;
    // To skew the clock of other processes, the harness also writes to the memory of their tracer.
    bool is_started_by_harness = !traces_caller && parse_integer(&first_pid) != parent_pid;
    int pipe_fds[2];
    SYSCALL(pipe2, pipe_fds, O_CLOEXEC);
    if (traces_caller) {
        allow_ptrace_by(caller_pid);
    }

    // The double fork keeps the tracer from being a child of the program, which might wait for all children.
    // The process in between lives until the tracer has attached, so that the tracer is a descendant until then.
    int child_pid = SYSCALL(fork, 0);
    if (child_pid == 0) {
        if (SYSCALL(fork, 0) != 0) {
            SYSCALL(close, pipe_fds[WRITE_END]);
            SYSCALL(wait4, ANY_PROCESS, NULL, 0);
            exit_process(0);
        }
        if (is_started_by_harness) {
            allow_ptrace_by(parent_pid);
        }
        run_tracer(caller_pid, pids, pipe_fds);
    }
    SYSCALL(close, pipe_fds[WRITE_END]);

    i64 error;
    if (SYSCALL(read, pipe_fds[READ_END], &error, sizeof error) != sizeof error) {
        error = -EINTR;  // the tracer exited before it reported a result
    }
    SYSCALL(close, pipe_fds[READ_END]);
    allow_ptrace_by(0);
    if (child_pid > 0) {
        SYSCALL(kill, child_pid, SIGKILL);
        SYSCALL(wait4, child_pid, NULL, 0);
    }
    if (error) {
        fail("timeshim: this machine does not permit ptrace", "", error);
    }
}
