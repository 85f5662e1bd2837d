// Stop-the-world for one process, built on PTRACE_INTERRUPT.
#include "threads.h"

#include <linux/time_types.h>
#include <linux/wait.h>

#include "payload/timed_calls.h"
#include "tracee.h"

enum {
    MAX_HELD_THREADS = 4096,
    MAX_POLLS = 2000,
    POLL_INTERVAL_NS = 50000,
    POLLS_PER_STATE_CHECK = 20,
    MSG_WAITALL = 0x100,
};

// The kernel's `struct linux_dirent64`.
struct directory_entry {
    uint64_t inode;
    i64 offset;
    unsigned short size;
    unsigned char type;
    char name[];
};

static struct held_thread held[MAX_HELD_THREADS];
static int held_count;

// Returns whether a thread cannot react to an interrupt: it is gone, a zombie, or in uninterruptible sleep.
// The usual case is a thread in vfork, which waits for a child that is itself waiting for this tracer.
static bool cannot_stop(int tid) {
    char stat[512];
    read_proc_file(tid, "stat", stat, sizeof stat);

    // The format is "pid (name) state ...", and the name may itself contain parentheses.
    const char *name_end = stat + string_length(stat);
    while (name_end > stat && *name_end != ')') {
        name_end--;
    }
    if (name_end == stat) {
        return true;
    }
    char state = name_end[2];
    return state == 'D' || state == 'Z';
}

static bool is_held(int tid) {
    for (int i = 0; i < held_count; i++) {
        if (held[i].tid == tid) {
            return true;
        }
    }
    return false;
}

static bool interrupt(int tid) {
    if (ptrace_request(PTRACE_INTERRUPT, tid, 0, NULL) == 0) {
        return true;
    }
    // Threads that existed before the tracer attached to their process are not traced yet.
    return seize(tid) == 0 && ptrace_request(PTRACE_INTERRUPT, tid, 0, NULL) == 0;
}

bool hold_thread(int tid) {
    if (is_held(tid)) {
        return true;
    }
    if (held_count == MAX_HELD_THREADS || !interrupt(tid)) {
        return false;
    }
    // A blocking wait could deadlock (see `cannot_stop`), so this polls.
    for (int poll = 1; poll <= MAX_POLLS; poll++) {
        if (poll % POLLS_PER_STATE_CHECK == 0 && cannot_stop(tid)) {
            return false;
        }
        int status;
        if (SYSCALL(wait4, tid, &status, __WALL | WNOHANG) == tid) {
            held[held_count++] = (struct held_thread){.tid = tid, .wait_status = status};
            return true;
        }
        struct __kernel_timespec interval = {.tv_nsec = POLL_INTERVAL_NS};
        SYSCALL(nanosleep, &interval, NULL);
    }
    return false;
}

// Calls a function for each other thread in the process of a thread. Stops as soon as it returns false.
static bool all_other_threads(int own_tid, bool (*function)(int tid)) {
    static _Alignas(struct directory_entry) char buffer[32768];
    int directory_fd = open_proc_file(own_tid, "task", O_RDONLY);
    bool result = true;
    i64 size;
    while (result && (size = SYSCALL(getdents64, directory_fd, buffer, sizeof buffer)) > 0) {
        for (i64 offset = 0; result && offset < size;) {
            const struct directory_entry *entry = (void *)(buffer + offset);
            offset += entry->size;
            const char *name = entry->name;
            int tid = parse_integer(&name);  // 0 for "." and ".."
            result = tid == 0 || tid == own_tid || function(tid);
        }
    }
    SYSCALL(close, directory_fd);
    return result;
}

bool hold_other_threads(int tid) {
    // A running thread can create another one at any time. A pass that finds no new thread has found them all.
    int count_before;
    do {
        count_before = held_count;
        if (!all_other_threads(tid, hold_thread)) {
            return false;
        }
    } while (held_count > count_before);
    return true;
}

static bool is_not_transferring(int tid) {
    // For a blocked thread, the file has the number of its system call and then the arguments.
    char text[256];
    read_proc_file(tid, "syscall", text, sizeof text);
    const char *cursor = text;
    struct system_call call;
    call.number = parse_integer(&cursor);
    for (size_t i = 0; i < ARRAY_LENGTH(call.args); i++) {
        call.args[i] = parse_hexadecimal(&cursor);
    }
    if (call.number == __NR_recvfrom) {
        return !(call.args[3] & MSG_WAITALL);
    }
    if (call.number == __NR_recvmsg) {
        return !(call.args[2] & MSG_WAITALL);
    }
    return timed_call(call.number).handling != SOCKET_SEND || call.number == __NR_connect;
}

bool is_other_thread_transferring(int tid) {
    return !all_other_threads(tid, is_not_transferring);
}

bool is_held_thread_between(i64 start, i64 end) {
    for (int i = 0; i < held_count; i++) {
        struct registers registers;
        if (!is_stop(held[i].wait_status) || get_registers(held[i].tid, &registers) != 0) {
            continue;
        }
        if (registers.rip > start && registers.rip < end) {
            return true;
        }
    }
    return false;
}

bool pop_held_thread(struct held_thread *thread) {
    if (held_count == 0) {
        return false;
    }
    *thread = held[--held_count];
    return true;
}
