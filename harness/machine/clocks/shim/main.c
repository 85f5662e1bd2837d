// timeshim runs unmodified programs with dilated time.
//
//     timeshim CONFIG PROGRAM [ARGUMENT...]    run a program and all its descendants
//     timeshim CONFIG "" PID...                attach to processes that are already running
//
// CONFIG is a comma-separated list of integers: the three fields of `struct clock_map` for each of the four
// clocks, and then 1 to skip fsync or 0 to keep it. dilation.py builds it.
//
// The shim needs neither root nor a library, so it works in any container. Unlike an LD_PRELOAD library, it
// also works for Go and for statically linked programs. It combines three techniques:
//
// 1. vDSO patching, for clocks. Programs read the clock through the vDSO, without a system call. At each exec,
//    a tracer copies a payload (payload.h) into the process and redirects the vDSO to it (inject.c).
// 2. seccomp and ptrace, for timeouts. A filter (filter.c) stops each system call that involves a time
//    (payload/timed_calls.c). The tracer (tracer.c) sends the thread to the payload, which scales that time.
// 3. Binary rewriting, for speed. A ptrace stop is slow, so the tracer also patches the call site (patch.c) to
//    jump to the payload directly from then on.
#include <linux/limits.h>
#include <linux/mman.h>
#include <linux/prctl.h>
#include <linux/seccomp.h>

#include "filter.h"
#include "payload.h"
#include "runtime.h"
#include "tracer.h"

#define DEFAULT_PATH "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Maps the payload and the filter into this process. The tracer inherits them as its template.
static void prepare_template(const char *config) {
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED;
    i64 mapping = SYSCALL(mmap, PAYLOAD_ADDRESS, PAYLOAD_MAPPING_BYTES, PROT_READ | PROT_WRITE, flags, -1, 0);
    if (mapping != PAYLOAD_ADDRESS) {
        fail("timeshim: cannot map memory for its code", "", mapping);
    }
    memcpy((void *)PAYLOAD_ADDRESS, __start_payload, PAYLOAD_BYTES);

    struct shim_state *state = (void *)PAYLOAD_ADDRESS;
    for (int clock = 0; clock < CLOCK_COUNT; clock++) {
        struct clock_map *map = &state->banks[0][clock];
        map->origin_ns = parse_integer(&config);
        map->start_ns = parse_integer(&config);
        map->rate = parse_integer(&config);
    }
    bool skip_syncs = parse_integer(&config);
    build_filter(skip_syncs);
}

static void install_filter(void) {
    if (SYSCALL(seccomp, SECCOMP_SET_MODE_FILTER, 0, FILTER_ADDRESS) == 0) {
        return;
    }
    // An unprivileged process may install a filter only after it has given up gaining privileges.
    SYSCALL(prctl, PR_SET_NO_NEW_PRIVS, 1);
    i64 error = SYSCALL(seccomp, SECCOMP_SET_MODE_FILTER, 0, FILTER_ADDRESS);
    if (error) {
        fail("timeshim: this machine does not permit seccomp filters", "", error);
    }
}

static const char *search_path(char **environment) {
    const char *path = DEFAULT_PATH;
    for (char **variable = environment; *variable; variable++) {
        if (starts_with(*variable, "PATH=")) {
            path = *variable + string_length("PATH=");
        }
    }
    return path;
}

// Returns the number of characters before the first separator, or before the end of the string.
static size_t length_until(const char *string, char separator) {
    size_t length = 0;
    while (string[length] && string[length] != separator) {
        length++;
    }
    return length;
}

// Executes a program, searching PATH as execvpe does. It returns only on failure, with a negated errno value.
static i64 execute(char **argv, char **environment) {
    const char *name = argv[0];
    size_t name_length = string_length(name);
    bool has_slash = length_until(name, '/') < name_length;
    if (has_slash) {
        return SYSCALL(execve, name, argv, environment);
    }

    static char candidate[PATH_MAX];
    i64 error = -ENOENT;
    const char *directory = search_path(environment);
    while (*directory) {
        size_t directory_length = length_until(directory, ':');
        if (directory_length + 1 + name_length + 1 <= sizeof candidate) {
            memcpy(candidate, directory, directory_length);
            candidate[directory_length] = '/';
            memcpy(candidate + directory_length + 1, name, name_length + 1);
            i64 result = SYSCALL(execve, candidate, argv, environment);
            if (result != -ENOENT) {  // any other error is more informative than "not found"
                error = result;
            }
        }
        directory += directory_length;
        if (*directory == ':') {
            directory++;
        }
    }
    return error;
}

// LeakSanitizer, which is part of AddressSanitizer, uses ptrace when the program exits. In a process that is traced
// already, it fails and changes the exit status. This returns a copy of the environment that turns it off.
static char **without_leak_detection(char **environment) {
    size_t count = 0;
    while (environment[count]) {
        count++;
    }
    size_t size = (count + 2) * sizeof(char *);
    char **copy = (void *)SYSCALL(mmap, 0, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    char **end = copy;
    for (size_t i = 0; i < count; i++) {
        if (!starts_with(environment[i], "LSAN_OPTIONS=")) {
            *end++ = environment[i];
        }
    }
    *end = "LSAN_OPTIONS=detect_leaks=0";
    return copy;
}

// At process entry, the stack holds argc, the null-terminated argv, and the null-terminated environment.
__attribute__((used)) static _Noreturn void shim_main(i64 *stack) {
    i64 argc = stack[0];
    char **argv = (char **)&stack[1];
    char **environment = &argv[argc + 1];
    if (argc < 3) {
        exit_process(0);  // dilation.py relies on this to use the shim as its own test program
    }
    prepare_template(argv[1]);

    char **command = &argv[2];
    bool is_attach_mode = command[0][0] == '\0';
    if (is_attach_mode) {
        start_tracer(&argv[3]);
        exit_process(0);
    }
    char *no_pids[] = {NULL};
    start_tracer(no_pids);
    install_filter();
    i64 error = execute(command, without_leak_detection(environment));
    fail("cannot execute ", command[0], error);
}

__asm__(
    ".text\n"
    ".globl _start\n"
    "_start:\n"
    "    xor %ebp, %ebp\n"  // marks the outermost stack frame
    "    mov %rsp, %rdi\n"
    "    and $-16, %rsp\n"  // the alignment that the ABI requires at a call
    "    call shim_main\n");
