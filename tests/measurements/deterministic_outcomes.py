"""Compares the outcomes of seeded and native runs: `python -m tests.measurements.deterministic_outcomes 100`.

Three processes start at the same moment, and each sends two messages to one server. They can arrive in 90
orders.
"""

import subprocess
import sys
from collections import Counter

from cutheal.harness.machine.deterministic.kernel import Job, required_directories, run
from cutheal.harness.machine.processes.run_directories import temporary_directory

RACE = """
import os, socket
server = socket.create_server(("127.0.0.1", 0))
barrier, start = os.pipe()
for name in "abc":
    if os.fork() == 0:
        os.close(start)
        os.read(barrier, 1)
        for _ in range(2):
            with socket.create_connection(server.getsockname()) as line:
                line.sendall(name.encode())
        os._exit(0)
os.close(start)
print("".join(server.accept()[0].recv(1).decode() for _ in range(6)))
"""
COMMAND = (sys.executable, "-I", "-S", "-c", RACE)


def seeded_order(seed: int) -> str:
    """Return the order of the messages in a deterministic run."""
    with temporary_directory("exact") as directory:
        output = directory / "output"
        job = Job(argv=COMMAND, cwd="/", environment={}, shared=(), needed=required_directories())
        with output.open("wb") as file:
            run(job, seed, directory, file)
        return output.read_text().split()[0]


def native_order(_number: int) -> str:
    """Return the order of the messages in a native run."""
    return subprocess.run(COMMAND, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def main(count: int) -> None:
    """Print the number of distinct orders, and how often the most frequent one occurred."""
    for name, race in (("seeds", seeded_order), ("native runs", native_order)):
        orders = Counter(race(number) for number in range(count))
        [(order, times)] = orders.most_common(1)
        print(f"{count} {name}: {len(orders)} of 90 orders, {order} in {times}")


if __name__ == "__main__":
    main(int(sys.argv[1]))
