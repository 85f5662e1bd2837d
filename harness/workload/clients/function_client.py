"""A workload client that is built from plain functions, one for each operation.

It guards the history against two habits of client libraries. After an error, it closes the connection,
because a late response would be mistaken for that of the next request. It also disables automatic retries,
because a retried command could take effect twice.
"""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext, suppress
from decimal import Decimal
from typing import Any
from uuid import UUID

from cutheal.execution.coroutines import CoroutineTimeout, resolve_awaitable
from cutheal.harness.checkers.history import Call, Json
from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.http.request_count import counting_requests
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import close_api, is_refusal
from cutheal.harness.programs.rejections import rejection_of
from cutheal.harness.programs.wrapped_errors import is_error_of
from cutheal.harness.workload.clients.http_outcomes import asking, require_known_outcome
from cutheal.harness.workload.clients.served_by import ServingNodeTracker
from cutheal.harness.workload.workload import Indeterminate, Refused, Unreplicated
from cutheal.output.excerpt import excerpt

Functions = Mapping[str, Callable[..., Any]]
"""A function for each operation: `{"add": lambda db, key, value: ..., "read": lambda db, key: ...}`."""

COROUTINE_TIMEOUT_REAL_S = 5.0
"""The timeout for coroutines. A synchronous function cannot be canceled, so it needs its own timeout."""

INITIAL_SEARCH_TIMEOUT_REAL_S = 1.0
"""A search starts with this timeout and doubles it whenever it expires, because some systems silently drop
requests while they have no leader."""

OPERATIONS_WITH_VALUE = frozenset({"write", "cas", "add", "enqueue", "transfer", "use", "txn", "write_many"})
"""The operations whose function takes a value after the key."""

OPERATIONS_WITH_RESULT = frozenset({"read", "dequeue", "generate", "acquire", "txn"})
"""The return value of any other operation is specific to the library, and is ignored."""

_INTEGER = re.compile(r"-?(0|[1-9]\d*)$")


class FunctionClient:
    """A `Client` that performs operations on one node by calling functions.

    Example:
        FunctionClient(REDIS["set"], cluster["s1"].plan, connect, (redis.RedisError,))

    Args:
        functions: Each takes the connection, the key and, if the operation has one, the value. It may be a
            coroutine function, and it may raise `Refused` if the operation definitely had no effect.
        plan: Describes the node to connect to.
        connect: Opens a connection. It is called again after each error.
        indeterminate_errors: The exceptions after which the outcome of an operation is unknown. Any other
            exception is a bug in a function, and propagates.
        short_timeouts: Whether coroutines start with the short timeout of a search.
        names_by_address: The name of the node at each `ip:port`, in case the library connects to other nodes.

    """

    def __init__(
        self,
        functions: Functions,
        plan: NodePlan,
        connect: Callable[[NodePlan], Any],
        indeterminate_errors: Collection[type[Exception]],
        *,
        short_timeouts: bool = False,
        names_by_address: Mapping[str, str] | None = None,
    ) -> None:
        self.asks = plan.name
        self._tracker = ServingNodeTracker(names_by_address) if names_by_address else None
        self._functions = functions
        self._plan = plan
        self._connect = connect
        self._indeterminate_errors: tuple[type[Exception], ...] = (
            OSError,
            CoroutineTimeout,
            *indeterminate_errors,
        )
        self._timeout_real_s = INITIAL_SEARCH_TIMEOUT_REAL_S if short_timeouts else COROUTINE_TIMEOUT_REAL_S
        self._connection: Any = None

    def connected_by(self, connect: Callable[[NodePlan], Any]) -> FunctionClient:
        """Return another client for the same node, which opens its connection in another way."""
        return FunctionClient(self._functions, self._plan, connect, self._indeterminate_errors)

    def do(self, call: Call) -> Json:
        """Perform an operation, and return its result if it has one."""
        arguments = (call.key, call.value) if call.f in OPERATIONS_WITH_VALUE else (call.key,)
        with asking(self._plan), self._tracker.operation() if self._tracker else nullcontext():
            result = self.invoke(self._functions[call.f], *arguments)
            require_known_outcome(result)
        if call.f not in OPERATIONS_WITH_RESULT:
            return None
        try:
            return _as_json(result)
        except TypeError as error:
            if call.f == "acquire":  # Many libraries return a lock object, and no token.
                return None
            raise TypeError(f"the function {call.f}= returned {error}") from None

    @property
    def served_by(self) -> str | None:
        """The node that served the last operation, if that is known."""
        return self._tracker.node if self._tracker else None

    @property
    def nodes_used(self) -> set[str]:
        """All nodes to which its functions were seen to connect."""
        return self._tracker.nodes_used if self._tracker else set()

    def nodes_answering(self, request: Callable[[], object]) -> set[str]:
        """Return the nodes that this client connects to, or this process hears from, during a request."""
        return self._tracker.nodes_answering(request) if self._tracker else set()

    def invoke(self, function: Callable[..., Any], *arguments: Json) -> Any:
        """Call a function with the connection, and return its result."""
        try:
            if self._connection is None:
                self._connection = _disable_retries(self._resolve(self._connect(self._plan)))
        except Exception as error:
            if not isinstance(error, self._indeterminate_errors) and not is_refusal(error):
                raise
            raise Refused(f"no connection to {self.asks}: {_describe(error)}") from None
        with counting_requests() as requests:
            try:
                result = self._resolve(function(self._connection, *arguments))
            except Unreplicated:
                raise
            except Refused as refused:
                if refused.__cause__ is not None:  # The refusal stems from an error, not from a response.
                    self.close()
                raise
            except Exception as error:
                if not is_error_of(error, self._indeterminate_errors):
                    given = ", ".join([f"<{type(self._connection).__name__}>", *map(repr, arguments)])
                    error.add_note(f"cluster.check called this function with ({excerpt(given)})")
                    raise
                error_type = Refused if self._had_no_effect(error, requests.started) else Indeterminate
                self.close()
                raise error_type(f"{self.asks}: {_describe(error)}") from None
        if rejection := rejection_of(result, requests):  # An earlier request may have had an effect.
            raise Indeterminate(f"{self.asks}: {rejection.description}")
        return result

    def _had_no_effect(self, error: Exception, requests: int) -> bool:
        """Return whether an error proves that the whole operation had no effect, not just its last step."""
        if not getattr(error, "is_definite", False):
            return False
        if isinstance(error, ApiError | Unreachable):
            # Any other kind of connection may have sent requests that were not counted.
            return requests == 1 and isinstance(self._connection, HttpClient)
        return requests <= 1

    def _resolve(self, value: Any) -> Any:
        try:
            return resolve_awaitable(value, within_real_s=self._timeout_real_s)
        except CoroutineTimeout:
            self._timeout_real_s = min(2 * self._timeout_real_s, COROUTINE_TIMEOUT_REAL_S)
            raise

    def close(self) -> None:
        """Close the connection. The next operation opens a new one."""
        connection, self._connection = self._connection, None
        with suppress(*self._indeterminate_errors):
            close_api(connection)


def _describe(error: Exception) -> str:
    """Return an error's type and message. `repr` would omit the message of redis-py's errors."""
    name = type(error).__name__
    return f"{name}: {error}" if str(error) else name


def _disable_retries(connection: Any) -> Any:
    """Make redis-py send each command only once. By default, it retries three times.

    Up to version 5.2, `RedisCluster` has a separate setting for its retries.
    """
    if hasattr(connection, "cluster_error_retry_attempts"):
        connection.cluster_error_retry_attempts = 0
    set_retry = getattr(connection, "set_retry", None)
    if callable(set_retry) and type(connection).__module__.startswith("redis."):
        from redis.backoff import NoBackoff  # noqa: PLC0415 - redis-py is an optional dependency
        from redis.retry import Retry  # noqa: PLC0415

        set_retry(Retry(NoBackoff(), 0))
    return connection


def _as_json(result: Any) -> Json:
    """Convert a result for the history. Many stores return integers as strings or bytes."""
    if isinstance(result, bytes | bytearray | memoryview):
        result = bytes(result).decode("utf-8", "replace")
    elif isinstance(result, Decimal):
        result = int(result) if result == result.to_integral_value() else float(result)
    match result:
        case str() | UUID():
            return int(result) if _INTEGER.match(str(result)) else str(result)
        case set() | frozenset():
            return sorted(map(_as_json, result), key=lambda element: (type(element).__name__, element))
        case Sequence():
            return list(map(_as_json, result))
        case Mapping():
            return {str(_as_json(name)): _as_json(value) for name, value in result.items()}
        case int() | float() | None:
            return result
        case _:
            raise TypeError(
                f"a {type(result).__name__}, which a history cannot hold; return the stored value itself, "
                "such as response.json(), or None if there is none"
            )
