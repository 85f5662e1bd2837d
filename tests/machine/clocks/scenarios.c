// Small programs that must behave the same with and without the shim: `scenarios NAME` exits with 0 if all is well.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static double now_s(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

// Returns whether a file in /proc/TID matches a scanf format, which must end with %n.
static bool proc_file_matches(int tid, const char *name, const char *format) {
    char path[64];
    int length = 0;
    snprintf(path, sizeof path, "/proc/%d/%s", tid, name);
    FILE *file = fopen(path, "r");
    if (file) {
        fscanf(file, format, &length);
        fclose(file);
    }
    return length > 0;
}

// Spins until a thread sleeps in a system call. This makes no call with a timeout, so no site gets patched.
static void wait_until_blocked(const volatile int *tid, int number) {
    char call_format[32];
    snprintf(call_format, sizeof call_format, "%d 0x%%n", number);
    while (!proc_file_matches(*tid, "syscall", call_format) || !proc_file_matches(*tid, "stat", "%*d %*s S%n")) {
        sched_yield();
    }
}

// The first call with a timeout at a site makes the tracer stop all threads.
static void cause_a_patch(void) {
    poll(NULL, 0, 1);
}

static int sockets[2];
static volatile int blocked_tid;

static void open_sockets(void) {
    struct timeval timeout = {.tv_sec = 10000};
    assert(socketpair(AF_UNIX, SOCK_STREAM, 0, sockets) == 0);
    assert(setsockopt(sockets[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0);
}

static void *receive_one_byte(void *unused) {
    char byte;
    blocked_tid = gettid();
    assert(recv(sockets[0], &byte, 1, 0) == 1);
    return unused;
}

static void patch_during_receive(void) {
    pthread_t thread;
    open_sockets();
    pthread_create(&thread, NULL, receive_one_byte, NULL);
    wait_until_blocked(&blocked_tid, SYS_recvfrom);
    cause_a_patch();
    assert(write(sockets[1], "x", 1) == 1);
    pthread_join(thread, NULL);
}

static char large_buffer[4 << 20];

static void *write_large_buffer(void *unused) {
    blocked_tid = gettid();
    assert(write(sockets[1], large_buffer, sizeof large_buffer) == sizeof large_buffer);
    return unused;
}

static void patch_during_large_write(void) {
    static char received[sizeof large_buffer];
    pthread_t thread;
    open_sockets();
    pthread_create(&thread, NULL, write_large_buffer, NULL);
    wait_until_blocked(&blocked_tid, SYS_write);
    cause_a_patch();
    assert(recv(sockets[0], received, sizeof received, MSG_WAITALL) == sizeof received);
    pthread_join(thread, NULL);
}

// The end of the first child sends SIGCHLD, which is ignored. The second child writes after that.
static void child_exit_during_receive(void) {
    int exit_pipe[2];
    open_sockets();
    assert(pipe(exit_pipe) == 0);
    blocked_tid = getpid();
    prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY);  // otherwise Yama hides /proc/PID/syscall from the child
    if (fork() == 0) {
        wait_until_blocked(&blocked_tid, SYS_recvfrom);
        _exit(0);
    }
    close(exit_pipe[1]);
    if (fork() == 0) {
        char byte;
        assert(read(exit_pipe[0], &byte, 1) == 0);
        poll(NULL, 0, 500);
        _exit(write(sockets[1], "x", 1) != 1);
    }
    receive_one_byte(NULL);
}

// Linux interrupts this call when a process is stopped and continued, and `node.pause()` must show that.
static void stop_during_epoll_wait(void) {
    int status;
    blocked_tid = fork();
    if (blocked_tid == 0) {
        struct epoll_event event;
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        _exit(epoll_pwait(epoll_create1(0), &event, 1, 1000000000, NULL) == -1 && errno == EINTR ? 0 : 1);
    }
    wait_until_blocked(&blocked_tid, SYS_epoll_pwait);
    kill(blocked_tid, SIGSTOP);
    assert(waitpid(blocked_tid, &status, WUNTRACED) == blocked_tid && WIFSTOPPED(status));
    kill(blocked_tid, SIGCONT);
    assert(waitpid(blocked_tid, &status, 0) == blocked_tid && status == 0);
}

static bool has_cleaned_up;

static void clean_up(void *unused) {
    has_cleaned_up = true;
}

// With -fexceptions, the cleanup runs only if the stack can be unwound, like a destructor in C++.
static void *wait_forever(void *unused) {
    blocked_tid = gettid();
    pthread_cleanup_push(clean_up, NULL);
    poll(NULL, 0, -1);
    pthread_cleanup_pop(false);
    return unused;
}

static void cancel_endless_wait_at_patched_site(void) {
    pthread_t thread;
    void *result;
    pthread_create(&thread, NULL, (void *(*)(void *))cause_a_patch, NULL);
    pthread_join(thread, NULL);
    pthread_create(&thread, NULL, wait_forever, NULL);
    wait_until_blocked(&blocked_tid, SYS_poll);
    pthread_cancel(thread);
    assert(pthread_join(thread, &result) == 0 && result == PTHREAD_CANCELED && has_cleaned_up);
}

// `mov $16, %r8d` ends with the bytes of `mov $16, %eax`, and 16 is the number of ioctl. rustix has such sites.
static void site_that_resembles_another(void) {
    struct timeval timeout = {.tv_sec = 1};
    open_sockets();
    for (int i = 0; i < 3; i++) {
        long result = SYS_setsockopt;
        register void *value __asm__("r10") = &timeout;
        __asm__ volatile("mov $16, %%r8d; syscall"
                         : "+a"(result)
                         : "D"(sockets[0]), "S"(SOL_SOCKET), "d"(SO_RCVTIMEO), "r"(value)
                         : "rcx", "r8", "r11", "memory");
        assert(result == 0);
    }
}

// Sleeps from one site, which it reaches either from the top or by a branch to the last instruction before it.
static void branch_into_prologue(void) {
    for (long i = 0; i < 4; i++) {
        long result = SYS_poll;
        double started_s = now_s();
        __asm__ volatile(
            "test $1, %1; jnz 1f\n"
            "mov $7, %%eax\n"
            "1: xor %%esi, %%esi\n"
            "syscall"
            : "+a"(result)
            : "r"(i), "D"(0), "d"(10)
            : "rcx", "rsi", "r11", "memory", "cc");
        assert(result == 0 && now_s() - started_s >= 0.01);
    }
}

// Each repetition has a site of its own, which the tracer patches while the other threads are running through it.
static void *poll_at_many_sites(void *unused) {
    struct pollfd ready = {.fd = sockets[0], .events = POLLOUT};
    for (int round = 0; round < 20; round++) {
        long total = 0;
        __asm__ volatile(
            ".rept 100\n"
            "mov $7, %%eax; syscall; add %%rax, %0\n"
            ".endr"
            : "+b"(total)
            : "D"(&ready), "S"(1), "d"(1000)
            : "rax", "rcx", "r11", "memory", "cc");
        assert(total == 100);
    }
    return unused;
}

static void patch_while_threads_run(void) {
    pthread_t threads[4];
    open_sockets();
    for (int i = 0; i < 4; i++) {
        pthread_create(&threads[i], NULL, poll_at_many_sites, NULL);
    }
    for (int i = 0; i < 4; i++) {
        pthread_join(threads[i], NULL);
    }
}

// The tracer installs the payload right after exec, so signals are sent at many moments in that period.
// They are 0 to 2.4 ms after it, and closest together at the start.
enum { MOMENTS = 50 };

// Starts `cat` on sockets[1], and returns at one of the moments after its exec.
static int start_cat(int moment) {
    int closed_by_exec[2];
    char byte;
    assert(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sockets) == 0);
    assert(pipe2(closed_by_exec, O_CLOEXEC) == 0);
    int child = fork();
    if (child == 0) {
        dup2(sockets[1], STDIN_FILENO);
        dup2(sockets[1], STDOUT_FILENO);
        execlp("cat", "cat", NULL);
        _exit(1);
    }
    close(sockets[1]);
    close(closed_by_exec[1]);
    assert(read(closed_by_exec[0], &byte, 1) == 0);
    close(closed_by_exec[0]);
    double until_s = now_s() + moment * moment / 1e6;
    while (now_s() < until_s) {
    }
    return child;
}

static void stop_during_exec(void) {
    for (int moment = 0; moment < MOMENTS; moment++) {
        int status;
        char byte;
        int child = start_cat(moment);
        kill(child, SIGSTOP);
        assert(waitpid(child, &status, WUNTRACED) == child && WIFSTOPPED(status));
        assert(write(sockets[0], "x", 1) == 1);
        assert(poll(&(struct pollfd){.fd = sockets[0], .events = POLLIN}, 1, 20) == 0);
        kill(child, SIGCONT);
        assert(read(sockets[0], &byte, 1) == 1);
        close(sockets[0]);
        assert(waitpid(child, &status, 0) == child && status == 0);
    }
}

static void kill_during_exec(void) {
    for (int moment = 0; moment < MOMENTS; moment++) {
        int status;
        int child = start_cat(moment);
        kill(child, SIGKILL);
        assert(waitpid(child, &status, 0) == child && WTERMSIG(status) == SIGKILL);
        close(sockets[0]);
    }
}

static void sleep_briefly(void) {
    double started_s = now_s();
    usleep(100000);
    assert(now_s() - started_s >= 0.1);
    printf("%ld\n", (long)time(NULL));
}

#define SCENARIO(function) {#function, function}

static const struct {
    const char *name;
    void (*run)(void);
} SCENARIOS[] = {
    SCENARIO(patch_during_receive),
    SCENARIO(patch_during_large_write),
    SCENARIO(child_exit_during_receive),
    SCENARIO(stop_during_epoll_wait),
    SCENARIO(cancel_endless_wait_at_patched_site),
    SCENARIO(site_that_resembles_another),
    SCENARIO(branch_into_prologue),
    SCENARIO(patch_while_threads_run),
    SCENARIO(stop_during_exec),
    SCENARIO(kill_during_exec),
    SCENARIO(sleep_briefly),
};

int main(int argc, char **argv) {
    for (size_t i = 0; argc == 2 && i < sizeof SCENARIOS / sizeof *SCENARIOS; i++) {
        if (strcmp(argv[1], SCENARIOS[i].name) == 0) {
            SCENARIOS[i].run();
            return 0;
        }
    }
    return 2;
}
