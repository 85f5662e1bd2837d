"""The ways in which nodecore runs: with either profile, and with or without Raft."""

from collections.abc import Mapping
from dataclasses import replace
from functools import cache

from cutheal.harness.faults.node_links import Channel
from cutheal.harness.nodecore_program.key_store import key_store
from cutheal.harness.nodecore_program.raft import agreed_leader, raft_or_reason
from cutheal.harness.nodecore_program.raft_probe import RaftHandshakeProbe
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.variant import Election, Variant

PROFILES = DOCUMENTED, CORRECTED = ("documented", "corrected")

WITHOUT_CP = "this cluster does not run the CP protocol; create it with cp=True"

_TRY_CORRECTED = 'use profile="corrected" in the cluster mark, because the profile documented'
_FLAWS_OF_DOCUMENTED = {
    "event=delete_not_replicated": f"{_TRY_CORRECTED} undoes a delete on a node other than the owner",
    "event=changed_as_substitute": f"{_TRY_CORRECTED} can lose changes when a service has two owners",
}


def default_profile(config: object) -> str:
    """Return the profile of nodes whose user names none. Only `documented` can verify by checksums."""
    verify_by = config.get("verify_by") if isinstance(config, Mapping) else None
    return DOCUMENTED if str(verify_by).strip().lower() == "checksums" else CORRECTED


@cache
def nodecore_variant(profile: str, *, cp: bool) -> Variant:
    """Return the variant for the keywords `profile` and `cp` of a cluster."""
    variant = Variant(options={"cp": cp, "profile": profile}, system=_whole_system, store=key_store(cp=cp))
    if profile == DOCUMENTED:
        variant = replace(variant, known_flaws=_FLAWS_OF_DOCUMENTED)
    if not cp:
        return replace(variant, why_no_leader=WITHOUT_CP)
    return replace(
        variant,
        channels={Channel.RAFT: RaftHandshakeProbe},
        election=Election(raft_or_reason, agreed_leader),
        why_no_reset="its Raft log cannot be reset",
    )


def _whole_system() -> DistributedSystem:
    from cutheal.systems import Nodecore  # noqa: PLC0415 - it is built on this package

    return Nodecore()
