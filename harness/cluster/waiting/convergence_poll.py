"""The polls of one `wait_converged`, and what they could not compare."""

from collections import defaultdict
from collections.abc import Collection, Mapping

from cutheal.harness.cluster.waiting.convergence import (
    NodeViews,
    data_disagreements,
    disagreements,
    logs_by_group,
)
from cutheal.harness.cluster.waiting.log_convergence import WRITES_KEEP_ARRIVING, LogComparison
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.programs.protocol import View


class ConvergencePoll:
    """Combines the comparison of the nodes' views with that of their consensus logs."""

    def __init__(self, *, as_one_group: bool = False) -> None:
        self._as_one_group = as_one_group
        self._comparisons: dict[str, LogComparison] = defaultdict(LogComparison)
        self._views: NodeViews = {}
        self._have_views_agreed = False
        self._left_out: dict[str, str] = {}
        self.is_excused = False
        """Whether a correct system could have all of the last poll's differences."""

    def differences(
        self,
        views: NodeViews,
        members: Mapping[str, str],
        cuts: Collection[ActiveCut],
        voters: NodeViews | None = None,
    ) -> list[str]:
        """Return one line for everything that is still worth waiting for.

        `voters` has the nodes that are not compared, but may lead the consensus group of those that are.
        """
        lines = (
            disagreements(views, members, as_one_group=self._as_one_group, explains=False)
            if views
            else ["no node is running"]
        )
        self._views = views
        self._have_views_agreed |= not lines
        do_all_respond = bool(views) and all(isinstance(view, View) for view in views.values())
        # While a log catches up across a cut, the nodes may notice that cut, and then never agree again.
        if cuts and self._have_views_agreed and do_all_respond:
            lines = []
        self.is_excused = not lines
        self._left_out = {}
        for group, logs in logs_by_group({**views, **(voters or {})}).items():
            result = self._comparisons[group].compare(logs, cuts)
            lines += result.differences
            if result.differences and result.excuse:
                self._left_out |= dict.fromkeys(logs, f"{result.excuse}; {next(iter(result.differences))}")
            elif result.differences:
                self.is_excused = False
            self._left_out |= result.left_out
        self._left_out = {name: reason for name, reason in self._left_out.items() if name in views}
        return lines

    def data_differences(self) -> list[str]:
        """Return how the nodes' data differed in the last poll, which has only named the keys."""
        return data_disagreements(self._views, as_one_group=self._as_one_group)

    def has_met_only_writes(self) -> bool:
        """Return whether the last poll has left data out for no other reason than further writes."""
        reasons = self._left_out.values()
        return bool(reasons) and all(reason.startswith(WRITES_KEEP_ARRIVING) for reason in reasons)

    def unchecked(self) -> list[str]:
        """Return one line for each reason for which the last poll could not confirm some nodes' data."""
        names_by_reason = defaultdict(list)
        for name, reason in self._left_out.items():
            names_by_reason[reason].append(name)
        return [
            f"wait_converged() could not compare the persistent data of {', '.join(names)}: {reason}"
            for reason, names in names_by_reason.items()
        ]
