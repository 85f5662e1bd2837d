"""The proxies of a cluster's links on the link server: made, changed, looked at, removed.

Invariant: a link that should be cut is never open for a moment while its proxy is made.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct, structs

from cutheal.harness.faults.cut import NO_EFFECTS, QUEUEING, Effect, Effects, What
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.link import Link, Target
from cutheal.harness.links import changes
from cutheal.harness.links.api import ALL_PROXIES, LinkServerDied, Proxy, ToxiproxyApi, proxies_of

ServerView = Mapping[str, Proxy | None]
"""The link server's own view of each link; None where it has no such proxy."""

Revive = Callable[[LinkServerDied], None]
"""Replaces a link server that hangs, with the links of everybody on it; or raises what it is given."""


def give_up(hang: LinkServerDied) -> None:
    """Replace nothing."""
    raise hang


class Plan(Struct, frozen=True, kw_only=True):
    """The calls that change some links, in stages.

    Args:
        stages: the first one lets go what was held; nothing else ends before the second.
        made_anew: names of the links whose connections all end, for their proxies are made anew.
        let_go: names of those whose held messages arrive after the first stage and are answered.
    """

    stages: list[changes.CallStage]
    made_anew: list[str]
    let_go: list[str]


class Proxies:
    """Which proxy serves which link.

    Args:
        api: the link server.
        prefix: before the name of every proxy, so that several clusters can share a server.
        revive: called where the link server hangs in the middle of a change.

    Raises:
        LinkServerDied: no answer; whatever asks the link server raises it.
    """

    def __init__(self, api: ToxiproxyApi, prefix: str, revive: Revive = give_up) -> None:
        self.api = api
        self._revive = revive
        self._does = 0
        """How many toxics and closed proxies the link server has in all, by its last view."""
        self._holds = False
        """Whether messages wait on the link server, by its last view."""
        self._prefix = f"{prefix}-" if prefix else ""
        self.links: dict[str, Link] = {}
        self._controls: dict[str, Proxy] = {}
        self._stuck: set[str] = set()
        self._idle: dict[str, changes.LinkNames] = {}

    def proxy_name(self, link: Link) -> str:
        """Return the name of a link's proxy on the link server."""
        return self._prefix + link.name

    def add(self, links: Sequence[Link], wanted: Wanted) -> list[Target]:
        """Make links, and one control proxy for each new address they lead to, in one call.

        Returns the targets that are new.
        """
        names = [link.name for link in links]
        taken = sorted({name for name in names if name in self.links or names.count(name) > 1})
        if taken:
            raise ValueError(f"a link's name can be used once: {', '.join(taken)}")
        new = {link.upstream: link for link in links if link.upstream not in self._controls}
        controls = {upstream: self._control(link) for upstream, link in new.items()}
        self.links |= {link.name: link for link in links}
        self._controls |= controls
        try:
            return self._make(links, controls, wanted)
        except BaseException:
            with suppress(LinkServerDied):  # the lesser news
                self.remove(links)
            raise

    def restore(self, api: ToxiproxyApi, wanted: Wanted) -> list[Target]:
        """Make all proxies again on another link server, cut as wanted; return all targets."""
        self.api = api
        self._stuck.clear()
        self._idle.clear()
        return self._make(list(self.links.values()), self._controls, wanted)

    def remove(self, links: Iterable[Link]) -> list[str]:
        """Forget links, then remove them; return the addresses to which no link leads any more."""
        gone = [self.links.pop(link.name) for link in links]
        self._idle = {name: idle for name, idle in self._idle.items() if name in self.links}
        used = {link.upstream for link in self.links.values()}
        unused = [upstream for upstream in self._controls if upstream not in used]
        controls = [self._controls.pop(upstream).name for upstream in unused]
        names, there = [*map(self.proxy_name, gone), *controls], self.api.proxies()
        self.api.batch([changes.delete_proxy(name) for name in names if name in there])
        return unused

    def view(self) -> ServerView:
        """Return the link server's own view of each link.

        Every change is followed by one, so that the next change knows which queues are idle.
        """
        return self._view_of(self.api.proxies())

    def problems(self, view: ServerView, wanted: Wanted) -> dict[str, str]:
        """Return in what the link server's view is not as wanted, for each link of which it is not."""
        found = {name: _problem(link, view[name], wanted[name]) for name, link in self.links.items()}
        return {name: problem for name, problem in found.items() if problem}

    def plan(self, before: Mapping[str, Effects | None], wanted: Wanted) -> Plan:
        """Return how to bring links from the effects they have to those that are wanted.

        Args:
            before: what each of these links has; None: it has lost its proxy.
            wanted: what each link should have.
        """
        of_each, made_anew, let_go = [], [], []
        for name, effects in before.items():
            link, after = self.links[name], wanted[name]
            idle = self._idle.get(name, frozenset())
            way = changes.way_of(effects, after, is_stuck=name in self._stuck, idle_queues=idle)
            has = effects or NO_EFFECTS
            of_each.append(changes.stages_of(self.proxy_name(link), link, has, after, way, idle))
            self._remember_stuck(name, has, after, way)
            if way is not changes.Way.IN_PLACE:
                made_anew.append(name)
            elif _lets_go(has):
                let_go.append(name)
        return Plan(stages=changes.joined(of_each), made_anew=made_anew, let_go=let_go)

    def plan_end(self, view: ServerView, names: Iterable[str], wanted: Wanted) -> Plan:
        """Return how to end what the link server does to these links.

        Where it does nothing else, that is one call, and not two for each link that is cut.

        Args:
            view: taken just now; a toxic that somebody adds afterwards may be removed with ours.
            names: of the links.
            wanted: what each link should have.
        """
        plan = self.plan(effects_in(view, names), wanted)
        calls = [call for stage in plan.stages for call in stage]
        if plan.let_go or len(calls) != self._does or not all(map(changes.is_done_by_reset, calls)):
            return plan
        return structs.replace(plan, stages=[[changes.RESET]] if calls else [])

    def carry_out(self, stages: Sequence[changes.CallStage]) -> ServerView:
        """Make the calls of a plan, those of a stage in one batch; return the view after the last of them.

        Where the link server hangs meanwhile another one takes its place, on which the links are as wanted.

        Raises:
            ApiError: the link server refused.
            LinkServerDied: no answer, and no other server either; or messages that it held are lost with it.
        """

        *first, last = stages or [[]]
        try:
            for stage in first:
                self.api.batch(stage)
            return self._view_of(proxies_of(self.api.batch([*last, ALL_PROXIES])[-1]))
        except LinkServerDied as hang:
            if self._holds:
                raise
            self._revive(hang)
            return self.view()

    def recover(self, names: Iterable[str], wanted: Wanted) -> None:
        """Bring links to what is wanted from wherever they are, after an error or in the middle of a change.

        Who still waits for what they hold is not known: it is dropped, with its connections. Raises what
        `carry_out` raises.
        """
        seen = effects_in(self.view(), names)
        for name, effects in seen.items():
            self.end_is_gone(name, effects or NO_EFFECTS)
        self.carry_out(self.plan(seen, wanted).stages)

    def end_is_gone(self, name: str, effects: Effects) -> None:
        """Remember that an end of a link died or was paused: what is queued there may never be taken."""
        if _may_queue(effects):
            self._stuck.add(name)

    def _remember_stuck(self, name: str, before: Effects, after: Effects, way: changes.Way) -> None:
        """Closed connections leave their queues behind; a proxy that queues no more has none."""
        if way is not changes.Way.IN_PLACE or not _may_queue(after):
            self._stuck.discard(name)
        elif Effect.REFUSED in after and _may_queue(before):
            self._stuck.add(name)

    def _view_of(self, proxies: Mapping[str, Proxy]) -> ServerView:
        view = {name: proxies.get(self.proxy_name(link)) for name, link in self.links.items()}
        self._idle = {name: changes.idle_queues(one) for name, one in view.items() if one and one.toxics}
        self._does = sum(len(proxy.toxics) + (not proxy.enabled) for proxy in proxies.values())
        effects = [effect for proxy in view.values() if proxy for effect in changes.effects_seen(proxy)]
        self._holds = any(effect.what is What.HELD for effect in effects)
        return view

    def _make(self, links: Sequence[Link], controls: Mapping[str, Proxy], wanted: Wanted) -> list[Target]:
        """Make these proxies, cut as wanted; return the targets behind the controls."""
        made = self.api.populate([*(self._proxy(link, wanted) for link in links), *controls.values()])
        born = {link.name: changes.at_birth(wanted[link.name]) for link in links}
        for stage in self.plan(born, wanted).stages:
            self.api.batch(stage)
        leading = {link.upstream: link for link in links}
        return [_target(leading[upstream], made[control.name]) for upstream, control in controls.items()]

    def _proxy(self, link: Link, wanted: Wanted) -> Proxy:
        is_whole = not wanted[link.name]
        return Proxy(name=self.proxy_name(link), listen=link.listen, upstream=link.upstream, enabled=is_whole)

    def _control(self, link: Link) -> Proxy:
        name = f"{self._prefix}control-{link.table}-{link.target}"
        return Proxy(name=name, listen="127.0.0.1:0", upstream=link.upstream, enabled=True)


def effects_in(view: ServerView, names: Iterable[str]) -> dict[str, Effects | None]:
    """Return what these links have by the link server's own view; None: no proxy."""
    return {name: changes.effects_seen(proxy) if (proxy := view[name]) else None for name in names}


def _problem(link: Link, proxy: Proxy | None, wanted: Effects) -> str:
    """Return in what the link server's view of a link is not as wanted, or nothing."""
    if proxy is None:
        return "the link server has no such proxy"
    if (proxy.listen, proxy.upstream) != (link.listen, link.upstream):
        return f"leads from {proxy.listen} to {proxy.upstream}, not from {link.listen} to {link.upstream}"
    foreign = [
        f"{toxic.name} ({toxic.type} {toxic.stream})"
        for toxic in proxy.toxics
        if changes.effect_of(toxic) is None and not changes.is_idle(toxic)
    ]
    if foreign:
        return (
            f"the link server has a toxic that is not ours: {', '.join(foreign)}; cut the link by "
            "`cluster.cut`, or give your own client the address that the fixture `link` returns"
        )
    seen = changes.effects_seen(proxy)
    return "" if seen == wanted else f"the link server says {_words(seen)}, expected {_words(wanted)}"


def _words(effects: Effects) -> str:
    return " and ".join(sorted(map(str, effects))) or "whole"


def _target(link: Link, control: Proxy) -> Target:
    """Return where a link leads, with the way around it."""
    return Target(link.target, link.channel, link.upstream, control.listen, link.port)


def _lets_go(effects: Effects) -> bool:
    """Tell whether what is held arrives and is answered when these end in place.

    Not where the answer's stream has lost bytes, or may have been cut: its connections are closed.
    """
    whats = {effect.what for effect in effects}
    return What.HELD in whats and not whats & {What.LOST, What.CUT_AFTER}


def _may_queue(effects: Effects) -> bool:
    return any(effect.what in QUEUEING for effect in effects)
