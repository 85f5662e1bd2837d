// Thin wrappers around ptrace.
#include "tracee.h"

#include <linux/wait.h>

enum { WORD_BYTES = 8, WAIT_STATUS_STOPPED = 0x7f };

i64 ptrace_request(int request, int tid, i64 address, const void *data) {
    return SYSCALL(ptrace, request, tid, address, data);
}

i64 get_registers(int tid, struct registers *registers) {
    return ptrace_request(PTRACE_GETREGS, tid, 0, registers);
}

i64 set_registers(int tid, const struct registers *registers) {
    return ptrace_request(PTRACE_SETREGS, tid, 0, registers);
}

i64 seize(int tid) {
    i64 options = PTRACE_O_TRACESECCOMP | PTRACE_O_TRACEEXEC | PTRACE_O_TRACESYSGOOD;
    options |= PTRACE_O_TRACECLONE | PTRACE_O_TRACEFORK | PTRACE_O_TRACEVFORK;
    options |= PTRACE_O_EXITKILL;  // without a tracer, every filtered call would fail with ENOSYS
    return ptrace_request(PTRACE_SEIZE, tid, 0, (void *)options);
}

void resume(int tid, int signal) {
    ptrace_request(PTRACE_CONT, tid, 0, (void *)(i64)signal);
}

bool is_stop(int wait_status) {
    return (wait_status & 0xff) == WAIT_STATUS_STOPPED;
}

bool wait_for_stop(int tid) {
    int status;
    return SYSCALL(wait4, tid, &status, __WALL) == tid && is_stop(status);
}

bool run_to_trap(int tid) {
    bool has_skipped_stop = false;
    int status;
    resume(tid, 0);
    while (SYSCALL(wait4, tid, &status, __WALL) == tid && is_stop(status)) {
        bool is_signal_delivery = status >> 16 == 0;
        int signal = (status >> 8) & 0xff;
        if (is_signal_delivery && signal == SIGNAL_TRAP) {
            if (has_skipped_stop) {
                // The kernel then reports a group-stop, unless SIGCONT has ended it by that time.
                ptrace_request(PTRACE_INTERRUPT, tid, 0, NULL);
            }
            return true;
        }
        // No mask holds back SIGSTOP, or the notification of SIGCONT.
        has_skipped_stop = true;
        resume(tid, is_signal_delivery ? signal : 0);
    }
    return false;
}

static size_t at_most_one_word(size_t size) {
    return size < WORD_BYTES ? size : WORD_BYTES;
}

void read_memory(int tid, i64 address, void *target, size_t size) {
    // This reads /proc/PID/mem because Docker forbids process_vm_readv.
    int fd = open_proc_file(tid, "mem", O_RDONLY);
    i64 bytes_read = SYSCALL(pread64, fd, target, size, address);
    SYSCALL(close, fd);
    if (bytes_read == (i64)size) {
        return;
    }
    // Either the process has changed its user, or part of the range is not mapped.
    for (size_t offset = 0; offset < size; offset += WORD_BYTES) {
        i64 word;
        if (ptrace_request(PTRACE_PEEKDATA, tid, address + offset, &word) != 0) {
            word = 0;
        }
        memcpy((char *)target + offset, &word, at_most_one_word(size - offset));
    }
}

bool read_shim_state(int tid, struct shim_state *state) {
    read_memory(tid, PAYLOAD_ADDRESS, state, sizeof *state);
    return state->vdso_start != 0;
}

void write_memory(int tid, i64 address, const void *source, size_t size) {
    int fd = open_proc_file(tid, "mem", O_WRONLY);
    i64 bytes_written = SYSCALL(pwrite64, fd, source, size, address);
    SYSCALL(close, fd);
    if (bytes_written == (i64)size) {
        return;
    }
    // Either the process has changed its user, or the kernel lets only ptrace write to read-only memory.
    for (size_t offset = 0; offset < size; offset += WORD_BYTES) {
        size_t count = at_most_one_word(size - offset);
        i64 word = 0;
        if (count < WORD_BYTES) {  // ptrace writes whole words, so the rest of the last one must be preserved
            read_memory(tid, address + offset, &word, WORD_BYTES);
        }
        memcpy(&word, (const char *)source + offset, count);
        ptrace_request(PTRACE_POKEDATA, tid, address + offset, (void *)word);
    }
}
