"""A simulated client that registers instances and sends heartbeats to randomly chosen servers (R21)."""

from collections.abc import Iterable
from functools import partial

from cutheal.nodecore.core.model.answers import Answer, BeatAnswer, RefusedAnswer
from cutheal.nodecore.core.model.operations import Beat, ClientOperation, RegisterInstance
from cutheal.nodecore.core.model.records import DEFAULT_CLUSTER, Instance
from tests.nodecore.core.world import World

NAMESPACE = "public"
REQUEST_TIMEOUT_S = 1.0


def instance(service: str, ip: str, **fields: object) -> Instance:
    return Instance(ip=ip, port=80, service=service, **fields)  # type: ignore[arg-type]


class Agent:
    """A client with one instance in each of several services.

    Each instance has its own heartbeat timer, and skips a beat while its previous request is still failing
    over.
    """

    def __init__(self, world: World, name: str, ip: str, services: Iterable[str]) -> None:
        self.world = world
        self.name = name
        self.ip = ip
        self._alive = True
        self._failing_over: set[str] = set()
        for service in services:
            self._send(service, register=True)
            world.later(world.random.uniform(0, world.timings.beat_s), partial(self._beat, service))

    def stop(self) -> None:
        """Stop sending heartbeats, as if the client had been killed."""
        self._alive = False

    def _beat(self, service: str) -> None:
        if self._alive:
            if service not in self._failing_over:
                self._send(service, register=False)
            self.world.later(self.world.timings.beat_s, lambda: self._beat(service))

    def _send(self, service: str, *, register: bool) -> None:
        servers = list(self.world.addresses)
        self.world.random.shuffle(servers)
        self._failing_over.add(service)
        self._try_next_server(service, servers, register=register)

    def _try_next_server(self, service: str, servers: list[str], *, register: bool) -> None:
        if not servers or not self._alive:
            self._failing_over.discard(service)
            return
        server, *rest = servers
        answers: list[Answer] = []

        def on_answer(answer: Answer) -> None:
            if answers:
                return
            answers.append(answer)
            if isinstance(answer, RefusedAnswer):
                self._try_next_server(service, rest, register=register)
            elif isinstance(answer, BeatAnswer) and not answer.known:
                self._try_next_server(service, servers, register=True)
            else:
                self._failing_over.discard(service)

        def on_timeout() -> None:
            if not answers:
                answers.append(RefusedAnswer(status=503, message="no answer"))
                self._try_next_server(service, rest, register=register)

        self.world.submit(server, self._operation(service, register=register), on_answer, source=self.name)
        self.world.later(REQUEST_TIMEOUT_S, on_timeout)

    def _operation(self, service: str, *, register: bool) -> ClientOperation:
        entry = instance(service, self.ip)
        if register:
            return RegisterInstance(namespace=NAMESPACE, service=entry.service, instance=entry)
        is_full_beat = self.world.random.random() < 0.5
        return Beat(
            namespace=NAMESPACE,
            service=service,
            ip=self.ip,
            port=80,
            cluster=DEFAULT_CLUSTER,
            instance=entry if is_full_beat else None,
        )
