"""A difference in any source of evidence fails a verification, and is named."""

import pytest

from cutheal.harness.faults.effects import NO_EFFECTS, Effect
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.network.proxies.verification.comparison import compare
from cutheal.harness.network.proxies.verification.matrix import DELIVERED, FaultNotApplied, Reading
from cutheal.harness.network.proxies.verification.udp_prober import REPLY_LOST, REQUEST_LOST
from tests.messages import says

LINK = Link(source="s1", target="s2", channel=Channel.PEER, listen="127.0.0.1:1", upstream="127.0.0.1:2")
CUT = frozenset({Effect.REQUESTS_LOST})


def verify_cut(configured, probed=None):
    name = LINK.name
    return compare([LINK], {name: CUT}, {name: configured}, {}, {name: probed} if probed else {})


@pytest.mark.parametrize(
    ("new", "existing", "named"),
    [
        (DELIVERED, REQUEST_LOST, ["new"]),
        (REQUEST_LOST, DELIVERED, ["existing"]),
        (REPLY_LOST, DELIVERED, ["new", "existing"]),
        (DELIVERED, DELIVERED, []),
    ],
)
def test_a_mismatch_names_its_connection_unless_both_are_alike(new, existing, named):
    (line,) = verify_cut(CUT, Reading(new=new, existing=existing)).mismatches
    assert [kind for kind in ("new", "existing") if says(line, kind)] == named


def test_a_link_without_probes_is_judged_by_its_configuration():
    right, wrong = verify_cut(CUT), verify_cut(NO_EFFECTS)
    assert right.require_match("cutting").reading("s1", "s2").code == "(oss)"
    for combined in (right + wrong, wrong + right):
        with pytest.raises(FaultNotApplied):
            combined.require_match("cutting")


@pytest.mark.parametrize(("probed", "code"), [(None, "-"), (Reading(new=DELIVERED), "ooo")])
def test_a_link_without_a_proxy_shows_only_what_was_probed(probed, code):
    assert [cell.reading.code for cell in verify_cut(None, probed).seen] == [code]
