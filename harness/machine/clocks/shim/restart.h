// Hides the interruptions of system calls that only tracing causes. Each function takes a stopped thread.
#pragma once

// For a thread that the tracer has stopped: makes it continue its system call.
void undo_interruption(int tid);

// For a thread that is about to receive a signal: does the same if the signal has no effect.
void undo_interruption_by_signal(int tid, int signal);

// For a thread in a group-stop, which interrupts a call even without tracing: makes its EINTR final.
void keep_interruption(int tid);
