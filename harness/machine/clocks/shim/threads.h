// Stops the threads of a process, so that its code can be rewritten safely.
//
// A thread that is interrupted may report a different event first, such as a signal or a filtered call. Each
// stop is therefore recorded, and the tracer must handle it later with `pop_held_thread`.
#pragma once

#include "runtime.h"

struct held_thread {
    int tid;
    int wait_status;
};

// Stops one thread. Returns false if it does not stop soon.
bool hold_thread(int tid);

// Stops all other threads in the process of a stopped thread.
bool hold_other_threads(int tid);

// Returns whether another thread in the process is blocked partway through a transfer, such as a large write to
// a pipe. Stopping that thread would end its call early, with a short count.
bool is_other_thread_transferring(int tid);

// Returns whether the next instruction of a held thread lies strictly between two addresses.
bool is_held_thread_between(i64 start, i64 end);

// Removes the most recently held thread from the list. Returns false if there is none.
bool pop_held_thread(struct held_thread *thread);
