"""Time and control flow in the test process: clocks, durations, coroutines and Ctrl-C."""
