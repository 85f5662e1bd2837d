// The tracer process, which serves a program and all its descendants until they have exited.
#pragma once

// Starts a tracer in the background, and returns when it has attached. Exits if it cannot attach.
// `pids` is a null-terminated list of running processes. If it is empty, the tracer attaches to the caller.
void start_tracer(char **pids);
