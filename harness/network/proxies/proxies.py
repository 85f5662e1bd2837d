"""Creates, changes, inspects and deletes the proxies of one cluster on the proxy backend.

Each link has one proxy. Each target address also has a control proxy, which is never cut. A link that should
be cut is never open, not even for a moment while its proxy is being created.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct, structs

from cutheal.harness.faults.effects import NO_EFFECTS, QUEUEING, Effect, EffectKind, Effects
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.node_links import Link, Target
from cutheal.harness.network.proxies import proxy_changes
from cutheal.harness.network.proxies.proxy_changes import CallStage, Strategy
from cutheal.harness.network.proxies.toxic_mapping import (
    ToxicNames,
    configured_effects,
    effect_of,
    is_parked,
    parked_toxic_names,
)
from cutheal.harness.network.proxies.toxiproxy_api import (
    LIST_PROXIES,
    RESET_ALL,
    LinkServerDied,
    Proxy,
    ToxiproxyApi,
    delete_proxy,
    parse_proxies,
)

BackendState = Mapping[str, Proxy | None]
"""The proxy of each link, as the backend reports it, or None if it is missing."""

OnHang = Callable[[LinkServerDied], None]
"""A callback that replaces a hung backend and restores all links on it, or else raises its argument."""


def _reraise(error: LinkServerDied) -> None:
    raise error


class ChangePlan(Struct, frozen=True, kw_only=True):
    """The calls that change a set of links.

    Args:
        stages: the calls. If held data is released, the first stage does that and closes no connection.
        recreated: the links that lose all connections because their proxies are recreated.
        released: the links whose held messages are delivered, and can be answered, after the first stage.
    """

    stages: list[CallStage]
    recreated: list[str]
    released: list[str]


class Proxies:
    """The proxies of one cluster. Methods that contact the backend raise what `ToxiproxyApi` raises.

    Args:
        api: the client for the backend.
        prefix: starts the name of every proxy, so that several clusters can share a backend.
        on_hang: is called if the backend hangs during a change.
    """

    def __init__(self, api: ToxiproxyApi, prefix: str, on_hang: OnHang = _reraise) -> None:
        self.api = api
        self.links: dict[str, Link] = {}
        self._on_hang = on_hang
        self._prefix = f"{prefix}-" if prefix else ""
        self._control_proxies: dict[str, Proxy] = {}
        """The control proxy of each upstream address."""
        self._stuck_links: set[str] = set()
        """The links with queued data that may never be read."""
        # The following is derived from the most recently fetched state.
        self._parked_toxics: dict[str, ToxicNames] = {}
        self._is_holding_data = False
        self._backend_fault_count = 0
        """The number of toxics and disabled proxies on the whole backend, including those of others."""

    def proxy_name(self, link: Link) -> str:
        """Return the name of a link's proxy on the backend."""
        return self._prefix + link.name

    def add(self, links: Sequence[Link], wanted: Wanted) -> list[Target]:
        """Create proxies for these links, and control proxies for new upstreams. Return the new targets."""
        names = [link.name for link in links]
        duplicates = sorted({name for name in names if name in self.links or names.count(name) > 1})
        if duplicates:
            raise ValueError(f"duplicate link names: {', '.join(duplicates)}")
        control_proxies = {
            link.upstream: self._control_proxy(link)
            for link in links
            if link.upstream not in self._control_proxies
        }
        self.links |= {link.name: link for link in links}
        self._control_proxies |= control_proxies
        try:
            return self._create(links, control_proxies, wanted)
        except BaseException:
            with suppress(LinkServerDied):  # the original error is the more useful one
                self.remove(links)
            raise

    def restore(self, api: ToxiproxyApi, wanted: Wanted) -> list[Target]:
        """Create all proxies on a new backend, with the wanted effects. Return all targets."""
        self.api = api
        self._stuck_links.clear()
        self._parked_toxics.clear()
        return self._create(list(self.links.values()), self._control_proxies, wanted)

    def remove(self, links: Iterable[Link]) -> list[str]:
        """Delete the proxies of these links. Return the upstreams that no link leads to any more."""
        # Update our own records first, so that they are right even if the backend is dead.
        proxy_names = []
        for link in links:
            del self.links[link.name]
            self._parked_toxics.pop(link.name, None)
            proxy_names.append(self.proxy_name(link))
        used = {link.upstream for link in self.links.values()}
        unused = [upstream for upstream in self._control_proxies if upstream not in used]
        proxy_names += [self._control_proxies.pop(upstream).name for upstream in unused]
        existing = self.api.proxies()
        self.api.batch([delete_proxy(name) for name in proxy_names if name in existing])
        return unused

    def fetch_state(self) -> BackendState:
        """Return the proxy of each link, as the backend reports it."""
        return self._record_state(self.api.proxies())

    def mismatches(self, state: BackendState, wanted: Wanted) -> dict[str, str]:
        """Return a description for each link whose proxy is not configured as wanted."""
        found = {}
        for name, link in self.links.items():
            mismatch = _describe_mismatch(link, state[name], wanted[name])
            if mismatch is not None:
                found[name] = mismatch
        return found

    def plan(self, current: Mapping[str, Effects | None], wanted: Wanted) -> ChangePlan:
        """Plan the calls that take links from their current effects to the wanted ones.

        Args:
            current: the effects of each link that is to change, or None if its proxy is missing.
            wanted: the desired effects of every link.
        """
        plans, recreated, released = [], [], []
        for name, effects in current.items():
            link = self.links[name]
            before = effects or NO_EFFECTS
            after = wanted[name]
            parked_names = self._parked_toxics.get(name, frozenset())
            strategy = proxy_changes.choose_strategy(
                effects, after, is_stuck=name in self._stuck_links, parked_names=parked_names
            )
            proxy_name = self.proxy_name(link)
            plans.append(proxy_changes.plan_calls(proxy_name, link, before, after, strategy, parked_names))
            self._update_stuck(name, before, after, strategy)
            if strategy is not Strategy.IN_PLACE:
                recreated.append(name)
            elif _can_release(before):
                released.append(name)
        return ChangePlan(stages=proxy_changes.merge_stages(plans), recreated=recreated, released=released)

    def plan_heal(self, state: BackendState, names: Iterable[str], wanted: Wanted) -> ChangePlan:
        """Plan a heal. If it removes every fault on the backend, use one reset instead of two calls per link.

        Args:
            state: must be fresh, because a reset also removes toxics that were added after it was fetched.
            names: the links that are to change.
            wanted: the desired effects of every link.
        """
        plan = self.plan(effects_by_link(state, names), wanted)
        calls = [call for stage in plan.stages for call in stage]
        if plan.released or len(calls) != self._backend_fault_count:
            return plan
        if not all(map(proxy_changes.is_covered_by_reset, calls)):
            return plan
        return structs.replace(plan, stages=[[RESET_ALL]] if calls else [])

    def apply(self, stages: Sequence[CallStage]) -> BackendState:
        """Send each stage as one batch, and return the resulting state.

        If the backend hangs, it is replaced by one on which the links have the wanted effects.

        Raises:
            LinkServerRefused: the backend rejected a call.
            LinkServerDied: the backend could not be replaced, or held messages would be lost with it.
        """
        *earlier_stages, last_stage = stages or [[]]
        try:
            for stage in earlier_stages:
                self.api.batch(stage)
            responses = self.api.batch([*last_stage, LIST_PROXIES])
            return self._record_state(parse_proxies(responses[-1]))
        except LinkServerDied as hang:
            if self._is_holding_data:
                raise
            self._on_hang(hang)
            return self.fetch_state()

    def recover(self, names: Iterable[str], wanted: Wanted) -> None:
        """Give links the wanted effects after an error has left them in an unknown state.

        It is unknown whether a receiver still waits for held data, so that is dropped with its connections.
        """
        current = effects_by_link(self.fetch_state(), names)
        for name, effects in current.items():
            self.mark_stuck(name, effects or NO_EFFECTS)
        self.apply(self.plan(current, wanted).stages)

    def mark_stuck(self, name: str, effects: Effects) -> None:
        """Record that an end of a link died or was paused, so that its queued data may never be read."""
        if _may_queue(effects):
            self._stuck_links.add(name)

    def _update_stuck(self, name: str, before: Effects, after: Effects, strategy: Strategy) -> None:
        if strategy is not Strategy.IN_PLACE or not _may_queue(after):
            self._stuck_links.discard(name)
        elif Effect.REFUSED in after and _may_queue(before):
            self._stuck_links.add(name)  # the connections are closed, but their queues stay behind

    def _record_state(self, proxies: Mapping[str, Proxy]) -> BackendState:
        state = {name: proxies.get(self.proxy_name(link)) for name, link in self.links.items()}
        with_toxics = {name: proxy for name, proxy in state.items() if proxy and proxy.toxics}
        self._parked_toxics = {name: parked_toxic_names(proxy) for name, proxy in with_toxics.items()}
        self._is_holding_data = any(
            effect.kind is EffectKind.HELD
            for proxy in with_toxics.values()
            for effect in configured_effects(proxy)
        )
        self._backend_fault_count = sum(len(proxy.toxics) + (not proxy.enabled) for proxy in proxies.values())
        return state

    def _create(
        self, links: Sequence[Link], control_proxies: Mapping[str, Proxy], wanted: Wanted
    ) -> list[Target]:
        """Create proxies with the wanted effects, and return the targets behind the control proxies."""
        link_proxies = [self._link_proxy(link, enabled=not wanted[link.name]) for link in links]
        created = self.api.populate([*link_proxies, *control_proxies.values()])
        initial = {link.name: proxy_changes.initial_effects(wanted[link.name]) for link in links}
        for stage in self.plan(initial, wanted).stages:
            self.api.batch(stage)
        link_to = {link.upstream: link for link in links}
        targets = []
        for upstream, control_proxy in control_proxies.items():
            link = link_to[upstream]
            control_address = created[control_proxy.name].listen
            targets.append(Target(link.target, link.channel, upstream, control_address, link.port))
        return targets

    def _link_proxy(self, link: Link, *, enabled: bool) -> Proxy:
        return Proxy(name=self.proxy_name(link), listen=link.listen, upstream=link.upstream, enabled=enabled)

    def _control_proxy(self, link: Link) -> Proxy:
        name = f"{self._prefix}control-{link.table}-{link.target}"
        return Proxy(name=name, listen="127.0.0.1:0", upstream=link.upstream, enabled=True)


def effects_by_link(state: BackendState, names: Iterable[str]) -> dict[str, Effects | None]:
    """Return the configured effects of these links, or None for a link whose proxy is missing."""
    return {name: configured_effects(proxy) if (proxy := state[name]) else None for name in names}


def _describe_mismatch(link: Link, proxy: Proxy | None, wanted: Effects) -> str | None:
    if proxy is None:
        return "the proxy backend has no such proxy"
    if (proxy.listen, proxy.upstream) != (link.listen, link.upstream):
        return f"forwards {proxy.listen} to {proxy.upstream}, expected {link.listen} to {link.upstream}"
    unknown_toxics = [
        f"{toxic.name} ({toxic.type} {toxic.stream})"
        for toxic in proxy.toxics
        if effect_of(toxic) is None and not is_parked(toxic)
    ]
    if unknown_toxics:
        return (
            f"the proxy has a toxic that cutheal did not add: {', '.join(unknown_toxics)}; cut the link with "
            "`cluster.cut`, or give your own client the address that the `link` fixture returns"
        )
    configured = configured_effects(proxy)
    if configured != wanted:
        return f"the proxy backend reports {_format_effects(configured)}, expected {_format_effects(wanted)}"
    return None


def _format_effects(effects: Effects) -> str:
    return " and ".join(sorted(map(str, effects))) or "no fault"


def _can_release(effects: Effects) -> bool:
    """Return whether ending these effects in place delivers held messages and lets their replies through.

    It does not if a stream has lost bytes or may have been truncated, because its connections are closed.
    """
    kinds = {effect.kind for effect in effects}
    return EffectKind.HELD in kinds and kinds.isdisjoint({EffectKind.LOST, EffectKind.CUT_AFTER})


def _may_queue(effects: Effects) -> bool:
    return any(effect.kind in QUEUEING for effect in effects)
