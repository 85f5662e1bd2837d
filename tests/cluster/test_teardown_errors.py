"""If one step of healing or closing a cluster fails, the other steps still run."""

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.session import Session
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.machine.processes import Process
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.resolver.clusters import resolve

pytestmark = pytest.mark.usefixtures("warm_launchers")


def test_fault_that_cannot_be_healed_does_not_block_the_others(cluster: Cluster) -> None:
    def refuse(fault: ActiveFault) -> None:
        raise OSError(fault.description)

    disk, clock = (ActiveFault(name, refuse) for name in ("disk", "clock"))
    cluster.faults += [disk, clock]
    cut = cluster.cut("s1", "s2")
    with pytest.raises(OSError, match="disk") as raised:
        cluster.heal()
    assert "clock" in raised.value.__notes__[0]
    assert cut.ended is not None
    assert cluster.links.describe_cut_links() == ()
    cluster.faults.clear()


@pytest.mark.parametrize("step", [(Process, "wait"), (Links, "close")])
def test_interrupted_close_leaks_nothing(
    session: Session, monkeypatch: pytest.MonkeyPatch, step: tuple[type, str]
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    cluster = session.cluster(resolve(nodes=2), owner="test")
    with monkeypatch.context() as patch:
        patch.setattr(*step, interrupt)
        with pytest.raises(KeyboardInterrupt):
            cluster.close()
    assert session.leaks() == []
