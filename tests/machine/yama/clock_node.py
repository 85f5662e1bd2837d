"""A node that logs its time of day, as a command or as a Python function."""

import select
import time


def log_the_time(_node=None):
    while True:
        print(f"time: {time.time_ns() / 1e9:.6f}", flush=True)
        select.select([], [], [], 0.5)


if __name__ == "__main__":
    log_the_time()
