"""The flaws of Nacos' protocol, by name. The `documented` profile has them, and `corrected` does not."""

from contextlib import nullcontext
from runpy import run_path

import pytest

from cutheal import Cluster
from tests.integration.profiles import CORRECTED, both_profiles
from tests.integration.registrations import (
    deregister,
    lasting,
    register,
    register_lasting,
    wait_listed,
    wait_split,
)
from tests.integration.timing import HEAL_WITHIN_S, STEADY_RING
from tests.pages import ROOT

pytestmark = [both_profiles, pytest.mark.cluster(config=STEADY_RING)]


def test_a_registration_on_one_side_erases_that_on_the_other(cluster: Cluster, profile: str) -> None:
    """This is the partition bug that the README reproduces."""
    example = run_path(str(ROOT / "examples" / "bugs" / "nodecore_lost_registration.py"))
    with nullcontext() if profile == CORRECTED else pytest.raises(AssertionError) as caught:
        example["test_registrations_on_both_sides_of_a_partition_survive_the_heal"](cluster)
    assert caught is None or caught.type is AssertionError  # A wait that times out raises a subclass.


def test_a_registration_on_one_side_undoes_a_deregistration_on_the_other(
    cluster: Cluster, profile: str
) -> None:
    s1, s2, s3 = cluster.nodes
    removed, kept = register_lasting(cluster, ["orders"])
    added = lasting(3)
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        deregister(cluster, s1, "orders", removed)
        wait_listed(cluster, "orders", [kept], [s1, s2])
        register(cluster, s3, "orders", added)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_listed(cluster, "orders", [kept, added] if profile == CORRECTED else [removed, kept, added])


@pytest.mark.requirement("R25")
def test_verification_undoes_a_delete_on_a_non_owner(cluster: Cluster, profile: str) -> None:
    s1, s2, _ = cluster.nodes
    service = cluster.service_owned_by(s1)
    instances = register_lasting(cluster, [service])
    s2.api.delete_service(service)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_listed(cluster, service, [] if profile == CORRECTED else instances)
