"""`ServerLink`, the object that the `link` fixture returns."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import PurePosixPath
from typing import overload

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import wait_in_thread
from cutheal.harness.cluster.waiting.polling import Expected, Observe, Polling
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.selector import Direction, Matching, Times, describe_selector, make_selector
from cutheal.harness.link import rules
from cutheal.harness.link.address import POSTGRESQL_SOCKET_PREFIX, ServerAddress, format_address
from cutheal.harness.link.injector import FaultInjector, LinkFault
from cutheal.harness.link.link_matrix import matrix_of
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.machine.waits.watchdog import wait_with_watchdog
from cutheal.harness.network.forwarding.relay import SocketAddress
from cutheal.harness.network.proxies.verification.matrix import Matrix
from cutheal.output.excerpt import excerpt, wrap_long_lines

__tracebackhide__ = True  # an error is shown at the test's own line; --full-trace shows these frames too


class ServerLink:
    """A network path to one server, into which a test can inject faults. The `link` fixture creates it.

    Example:
        def test_the_cart_survives_a_slow_database(link):
            database = link("127.0.0.1:5432")
            shop = Shop(host=database.host, port=database.port)
            with database.cut("slow(1000)"):
                assert shop.cart("anna") == []
    """

    def __init__(
        self,
        server: ServerAddress,
        address: SocketAddress,
        injector: FaultInjector,
        all_faults: list[LinkFault],
    ) -> None:
        self._server = server
        self._address = address
        self._injector = injector
        self._all_faults = all_faults
        self.server = str(server)
        """The server's own address, without any credentials."""

    def __str__(self) -> str:
        return self.address

    def __repr__(self) -> str:
        return f"<link {self.address} -> {self.server}>"

    @property
    def address(self) -> str:
        """Where the client must connect instead of the server: "HOST:PORT", or the path of a Unix socket."""
        return format_address(self._address)

    @property
    def host(self) -> str:
        """The host of `address`. For a Unix socket it is the directory, which is what libpq expects."""
        if isinstance(self._address, str):
            return str(PurePosixPath(self._address).parent)
        return self._address[0]

    @property
    def port(self) -> int:
        """The port of `address`, or the number in the name of a PostgreSQL socket.

        Raises:
            ValueError: The link is some other Unix socket.
        """
        if not isinstance(self._address, str):
            return self._address[1]
        number = PurePosixPath(self._address).name.removeprefix(POSTGRESQL_SOCKET_PREFIX)
        if not number.isdigit():
            raise ValueError(f"the link to {self.server} is a Unix socket and has no port; use .address")
        return int(number)

    @property
    def url(self) -> str:
        """The URL that `link` was given, with the link's address in place of the server's.

        Example:
            database = link("postgresql://shop:secret@localhost/shop")
            monkeypatch.setenv("DATABASE_URL", database.url)

        Raises:
            ValueError: `link` was not given a URL.
        """
        url = self._server.url_through(self._address)
        if url is None:
            raise ValueError(f"the link to {self.server} has no URL; pass link() a URL, or use .address")
        return url

    def cut(
        self,
        cut: Cut | str = "blackhole",
        *,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
        reset: bool = False,
        direction: Direction | None = None,
    ) -> LinkFault:
        """Inject a fault. It is active on return, and ends with its `with` block or with the test.

        The fault affects the whole link, unless `matching`, `times` or `after` selects single requests.

        Example:
            with server.cut("lose_replies", matching="INCR"):
                client.incr("visits")  # executed, but the reply is lost; a retry gets through

        Args:
            cut: The kind of fault, such as "blackhole", "half_open", "lose_replies" or "slow(200)".
            matching: Select only requests that contain this string, these bytes or this compiled pattern.
            times: How many requests to fault, or "all". The default is one.
            after: How many selected requests pass unharmed first.
            reset: With "lose_requests" and "lose_replies", reset the connection instead of staying silent.
            direction: Whether a fault that delays, throttles or truncates acts on "requests", "replies" or
                "both". For single requests, the default is "replies".

        Raises:
            ValueError: An argument is invalid, or does not apply to this kind of fault.
            FaultNotApplied: When the fault is healed, if it selects requests and has hit none.
            TargetNotAnswering: The server neither accepts nor refuses connections.
        """
        kind = Cut.parse(cut)
        selector = make_selector(matching, times, after)
        if direction is None:
            direction = rules.default_direction(kind, selector)
        rule = rules.cut_rule(kind, selector, direction, reset=reset)
        summary = str(kind)
        if direction is not None:
            summary += " in both directions" if direction == "both" else f" on {direction}"
        if reset:
            summary += " with a reset"
        if rule.selector is not None:
            summary += f" for {describe_selector(rule.selector, matching)}"
        return self._injector.inject(rule, summary)

    def respond(
        self,
        status: int,
        *,
        headers: Mapping[str, object] | None = None,
        body: str | bytes = b"",
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> LinkFault:
        """Answer plain HTTP requests with a status code, instead of forwarding them to the server.

        Every request is answered, unless `matching`, `times` or `after` selects some, as in `cut`.

        Example:
            with api.respond(429, headers={"Retry-After": 1}, matching="POST /orders"):
                assert client.place_order() == "placed"  # the retry gets through

        Raises:
            ValueError: An argument is invalid.
            FaultNotApplied: When the fault is healed, if it has answered no request.
        """
        rule = rules.response_rule(status, headers or {}, body, make_selector(matching, times, after))
        assert rule.selector is not None
        return self._injector.inject(
            rule, f"HTTP {status:d} for {describe_selector(rule.selector, matching)}"
        )

    def flap(self, cut: Cut | str = "blackhole", *, down_s: float, up_s: float) -> LinkFault:
        """Cut the link for `down_s` seconds, heal it for `up_s` seconds, and repeat until the fault ends.

        Example:
            with database.flap("reset", down_s=0.2, up_s=0.5):
                import_catalog()

        Raises:
            ValueError: An argument is invalid.
        """
        kind = Cut.parse(cut)
        summary = f"{kind}, flapping: {down_s} s down, {up_s} s up"
        return self._injector.inject(rules.flap_rule(kind, down_s, up_s), summary)

    def heal(self) -> None:
        """End every fault that was injected through this object.

        Example:
            server.cut("refuse")
            server.heal()

        Raises:
            FaultNotApplied: A fault had no effect, as described for `cut`. All faults are healed anyway.
        """
        self._injector.heal_all()

    @overload
    def wait_until[T](self, observe: Observe[T], expected: Expected[T], *, within_real_s: float) -> T: ...

    @overload  # with a predicate, mypy cannot infer T from the union above
    def wait_until[T](  # type: ignore[overload-cannot-match]
        self, observe: Callable[[], Awaitable[T]], expected: Callable[[T], object], *, within_real_s: float
    ) -> T: ...

    def wait_until[T](self, observe: Observe[T], expected: Expected[T], *, within_real_s: float) -> T:
        """Call `observe` until its result equals or satisfies `expected`, and return that result.

        Example:
            database.wait_until(lambda: shop.cart("anna"), ["tea"], within_real_s=5)

        Args:
            observe: A function or coroutine function. An exception from it means "not yet".
            expected: A value, or a predicate.
            within_real_s: The deadline, in wall-clock seconds.

        Raises:
            ConditionNotMet: The deadline has passed. The message has the last result and the active cuts.
            TypeError: `observe` is a coroutine function and the test is asynchronous. Use `until` there.
        """
        instead = "await server.until(observe, expected, within_real_s=)"
        polling = Polling(observe, expected, lambda _: True, within_real_s, instead)
        try:
            return polling.awaited(wait_with_watchdog, within_real_s)
        except WaitTimeout as timeout:
            active = [fault for fault in self._all_faults if fault.ended is None]
            cuts = [f"{fault.description}, for {monotonic() - fault.active_since:.2f} s" for fault in active]
            raise ConditionNotMet(
                wrap_long_lines(f"{excerpt(str(timeout))}\nlinks cut: {'; '.join(cuts) or 'none'}")
            ) from None

    @overload
    async def until[T](
        self, observe: Callable[[], Awaitable[T]], expected: Expected[T], *, within_real_s: float
    ) -> T: ...

    @overload
    async def until[T](
        self, observe: Callable[[], T], expected: Expected[T], *, within_real_s: float
    ) -> T: ...

    async def until[T](self, observe: Observe[T], expected: Expected[T], *, within_real_s: float) -> T:
        """Wait as `wait_until` does, without blocking the event loop of an asynchronous test.

        Example:
            await broker.until(lambda: received, [b"tea"], within_real_s=8)
        """
        seen: T = await wait_in_thread(
            partial(self.wait_until, observe, expected, within_real_s=within_real_s)
        )
        return seen

    def matrix(self) -> Matrix:
        """Return what the faults on the whole link currently let through. No probe is sent.

        Example:
            with server.cut("lose_replies"):
                print(server.matrix())
        """
        return matrix_of(self._injector.link)
