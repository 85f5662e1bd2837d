// Access to a traced thread through ptrace. Unless noted otherwise, the thread must be stopped.
#pragma once

#include <linux/ptrace.h>

#include "payload.h"

enum { SIGNAL_TRAP = 5 };

// The kernel's `struct user_regs_struct` for x86-64.
struct registers {
    i64 r15, r14, r13, r12, rbp, rbx, r11, r10, r9, r8, rax, rcx, rdx, rsi, rdi;
    i64 orig_rax;  // the number of the current system call, or NO_SYSCALL
    i64 rip, cs, eflags, rsp, ss, fs_base, gs_base, ds, es, fs, gs;
};
enum { NO_SYSCALL = -1 };

// These return 0, or a negated errno value.
i64 ptrace_request(int request, int tid, i64 address, const void *data);
i64 get_registers(int tid, struct registers *registers);
i64 set_registers(int tid, const struct registers *registers);

// Starts to trace a running thread, and all threads and processes that it creates. This does not stop it.
i64 seize(int tid);

// Resumes a thread and delivers a signal to it, unless the signal is 0.
void resume(int tid, int signal);

// Returns whether a status from wait4 reports a stop rather than an exit.
bool is_stop(int wait_status);

// Blocks until a running thread stops. Returns false if it exits instead.
bool wait_for_stop(int tid);

// Resumes a thread and blocks until it gets SIGTRAP. Returns false if it exits instead. If its process is paused
// in the meantime, the thread still runs to the trap, and reports the group-stop when it is next resumed.
bool run_to_trap(int tid);

// Reads the memory of a thread. Unmapped memory reads as zeros.
void read_memory(int tid, i64 address, void *target, size_t size);

// Returns false if the process has no payload, or if its memory is unreadable while it changes its user.
bool read_shim_state(int tid, struct shim_state *state);

// Writes the memory of a thread, even where it is mapped read-only.
void write_memory(int tid, i64 address, const void *source, size_t size);
