"""The entry point of an agent's process, and the threads that register instances and send heartbeats.

Each registration has its own thread, so one that is waiting for an unreachable server delays no other. A
heartbeat goes to a random server. It fails over to the next on a 5xx status, on a 400 that refuses a
redirect, and on a timeout. If every server fails, the thread waits until the next heartbeat is due.
"""

import itertools
import json
import random
import signal
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPException
from urllib.parse import urlencode

import msgspec

from cutheal.harness.http.pool import ConnectionPool
from cutheal.harness.nodecore_program.agent_plan import AgentPlan
from cutheal.harness.nodecore_program.agent_subscriber import Subscriber

HEADERS = {"User-Agent": "cutheal-agent"}
HEARTBEAT_FIELDS = {"cluster": "DEFAULT", "weight": 1.0, "ephemeral": True, "scheduled": True}


def main(argv: Sequence[str]) -> int:
    """Run the plan in `argv[0]` until SIGTERM, and return the exit status."""
    # The signal is blocked in all threads and awaited, because a handler could run too late for its waiter.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    plan = msgspec.json.decode(argv[0], type=AgentPlan)
    stop = threading.Event()
    connections = connections_of(plan)
    threads = []
    for port, service in itertools.product(range(plan.port, plan.port + plan.instances), plan.services):
        registration = Registration(plan, port, service, stop, connections)
        threads.append(threading.Thread(target=registration.run, name=service, daemon=True))
    if plan.subscribes:
        threads += _subscribe(plan, stop)
    for thread in threads:
        thread.start()
    signal.sigwait({signal.SIGTERM})
    stop.set()
    for thread in threads:
        thread.join(plan.timeout_real_s)
    for pool in connections.values():
        pool.close()
    return 0


def connections_of(plan: AgentPlan) -> Mapping[str, ConnectionPool]:
    """Return a connection pool for each server's address. All registrations share the pools."""
    return {address: ConnectionPool(address, plan.timeout_real_s) for _, address in plan.servers}


def _subscribe(plan: AgentPlan, stop: threading.Event) -> list[threading.Thread]:
    """Start the thread that receives pushes, and return an unstarted polling thread for each service."""
    push_addresses = dict(plan.push)
    servers = {name: (address, push_addresses[name]) for name, address in plan.servers}
    subscriber = Subscriber(servers, partial(_log, plan.name))
    _log(plan.name, "listening", "", subscriber.listening)
    threading.Thread(target=subscriber.receive, name="pushes", daemon=True).start()

    def poll(service: str) -> None:
        rounds = itertools.count()
        delay_s: float | None = 0.0
        while not stop.wait(plan.beat_real_s if delay_s is None else delay_s):
            delay_s = subscriber.poll(service, next(rounds), plan.timeout_real_s)

    return [
        threading.Thread(target=poll, args=(service,), name=f"poll {service}", daemon=True)
        for service in plan.subscribes
    ]


@dataclass(eq=False)
class Registration:
    """One instance in one service. It is registered once, and then kept alive by full heartbeats."""

    plan: AgentPlan
    port: int
    service: str
    stop: threading.Event
    connections: Mapping[str, ConnectionPool]

    def __post_init__(self) -> None:
        # The seed is a string, because the hash of a tuple would depend on PYTHONHASHSEED.
        port_suffix = "" if self.port == self.plan.port else f" {self.port}"
        self._random = random.Random(f"{self.plan.seed} {self.plan.name} {self.service}{port_suffix}")
        self._last_succeeded = False

    def run(self) -> None:
        """Register, and then send heartbeats at a fixed rate, starting at a random phase."""
        period_s = self.plan.beat_real_s
        metadata = dict(self.plan.metadata)
        address = {"serviceName": self.service, "ip": self.plan.ip, "port": self.port}
        instance = address | {"metadata": json.dumps(metadata)}
        heartbeat = instance | {"beat": json.dumps(address | HEARTBEAT_FIELDS | {"metadata": metadata})}
        is_registered = self._send_to_any("POST", "/nacos/v1/ns/instance", instance | {"ephemeral": "true"})
        phase_s = self._random.uniform(0, period_s)
        # A full heartbeat also registers the instance, so after a failure the first one is sent at once.
        due = time.monotonic() + (phase_s if is_registered else 0)
        while not self.stop.wait(max(0.0, due - time.monotonic())):
            self._send_to_any("PUT", "/nacos/v1/ns/instance/beat", heartbeat)
            missed_periods = max(0.0, time.monotonic() - due) // period_s
            due += (1 + missed_periods) * period_s

    def _send_to_any(self, method: str, path: str, parameters: Mapping[str, object]) -> bool:
        """Try the servers in random order, and return whether one of them handled the request."""
        failures = []
        for name, address in self._random.sample(self.plan.servers, len(self.plan.servers)):
            failure = self._send(method, address, f"{path}?{urlencode(parameters)}")
            if failure is None:
                if not self._last_succeeded:
                    _log(self.plan.name, "reached", self.service, name)
                self._last_succeeded = True
                return True
            failures.append(f"{name}: {failure}")
            if self.stop.is_set():
                return False
        _log(self.plan.name, "reached_nobody", self.service, "; ".join(failures))
        self._last_succeeded = False
        return False

    def _send(self, method: str, address: str, target: str) -> str | None:
        """Send one request. Return the reason to fail over, or None if the server handled it."""
        try:
            response = self.connections[address].send(method, target, HEADERS)
        except (OSError, HTTPException) as error:
            return str(error) or type(error).__name__
        if response.status >= 500 or (response.status == 400 and "redirect" in response.text):
            return f"{response.status} {response.text.strip()[:120]}"
        if not response.is_ok:
            _log(self.plan.name, "refused", self.service, f"{response.status} {response.text.strip()}")
        if not response.body:
            return "an empty response, which was cut off inside its headers"
        return None


def _log(agent: str, event: str, service: str, detail: object) -> None:
    line = f"monotonic={time.monotonic():.6f} agent={agent} event={event} service={service}"
    with suppress(OSError):  # A full disk must not stop the heartbeats.
        sys.stderr.write(f"{line} detail={json.dumps(detail)}\n")
        sys.stderr.flush()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
