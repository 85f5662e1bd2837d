"""Heartbeats, their timeouts, and deregistration (R18, R27)."""

import pytest

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.answers import BeatAnswer, Done
from cutheal.nodecore.core.model.messages import (
    Report,
    ReportAnswer,
    SyncData,
)
from tests.nodecore.core.builders import (
    A0,
    B1,
    C5,
    S1,
    S2,
    S3,
    beat,
    deregister,
    make_datum,
    make_instance,
    register,
)
from tests.nodecore.core.driver import run_fault_free, steady_node


@pytest.mark.requirement("R18")
def test_silent_instance_is_unhealthy_after_15_to_20_s_and_removed_after_30_to_35() -> None:
    """This holds for every phase of the last heartbeat relative to the expiry timer."""
    for phase in (0.0, 0.1, 1.0, 2.5, 4.9):
        driver = steady_node()
        run_fault_free(driver, phase)
        driver.ask(register(make_instance()))
        unhealthy_after_s = removed_after_s = 0.0
        while not removed_after_s:
            run_fault_free(driver, 0.1)
            silent_s = driver.now - phase
            unhealthy_after_s = unhealthy_after_s or (silent_s if driver.health(A0) == [False] else 0.0)
            removed_after_s = removed_after_s or (silent_s if driver.ips(A0) == [] else 0.0)
        assert 15.0 < unhealthy_after_s <= 20.15
        assert 30.0 < removed_after_s <= 35.15
        assert driver.logged("instance_unhealthy")
        assert driver.logged("instance_removed")


@pytest.mark.requirement("R18")
def test_expiry_is_synced_but_a_health_change_is_not() -> None:
    """Peers learn of a health change from the next verification."""
    driver = steady_node(make_datum(A0, "10.0.0.1", "10.0.0.2"))
    run_fault_free(driver, 21.1)
    assert driver.health(A0) == [False, False]
    assert (len(driver.logged("instance_unhealthy")), driver.logged("instance_removed")) == (2, [])
    assert driver.take_calls(SyncData) == []
    run_fault_free(driver, 14.0)
    assert driver.ips(A0) == []
    driver.run(1.0)
    assert len(driver.take_calls(SyncData)) == 2


@pytest.mark.requirement("R18")
def test_heartbeats_keep_an_instance_and_restore_its_health() -> None:
    driver = steady_node()
    driver.ask(register(make_instance()))
    for number in range(20):
        run_fault_free(driver, 5.0)
        assert driver.ask(beat(instance=make_instance() if number % 2 else None)) == BeatAnswer(
            interval_s=5.0, known=True, light_beats=True
        )
        assert driver.health(A0) == [True]
    run_fault_free(driver, 20.0)
    assert driver.health(A0) == [False]
    driver.ask(beat())
    assert driver.health(A0) == [True]


@pytest.mark.requirement("R18")
def test_only_a_full_beat_registers_an_unknown_instance() -> None:
    """A light beat gets code 20404, which tells the client to register again."""
    driver = steady_node()
    assert driver.ask(beat()) == BeatAnswer(interval_s=5.0, known=False, light_beats=True)
    assert driver.ips(A0) is None
    assert driver.ask(beat(instance=make_instance())) == BeatAnswer(
        interval_s=5.0, known=True, light_beats=True
    )
    assert driver.ips(A0) == ["10.0.0.1"]
    driver.run(1.0)
    assert len(driver.take_calls(SyncData)) == 2


@pytest.mark.requirement("R18")
def test_metadata_overrides_the_timeouts_in_milliseconds() -> None:
    """A value that is not a number, or is too long, falls back to the node's default."""
    metadata = (
        ("preserved.heart.beat.interval", "1500"),
        ("preserved.heart.beat.timeout", "3000"),
        ("preserved.ip.delete.timeout", "7000"),
    )
    driver = steady_node()
    driver.ask(register(make_instance(metadata=metadata)))
    for number, invalid in enumerate(("soon", "9" * 400, "9" * 5000), 2):
        overrides = (("preserved.heart.beat.timeout", invalid),)
        driver.ask(register(make_instance(ip=f"10.0.0.{number}", metadata=overrides)))
    answer = driver.ask(beat())
    assert isinstance(answer, BeatAnswer)
    assert answer.interval_s == 1.5
    run_fault_free(driver, 5.0)
    assert driver.health(A0) == [False, True, True, True]
    run_fault_free(driver, 5.0)
    assert driver.ips(A0) == ["10.0.0.2", "10.0.0.3", "10.0.0.4"]
    run_fault_free(driver, 25.15)
    assert driver.ips(A0) == []


@pytest.mark.requirement("R18")
def test_only_the_owner_expires_instances_and_spares_marked_ones() -> None:
    driver = steady_node(make_datum(B1, "10.0.0.1"), make_datum(A0, "10.0.0.1"))
    driver.ask(register(make_instance(ip="10.0.0.2", marked=True)))
    run_fault_free(driver, 100.0)
    assert driver.health(B1) == [True]
    assert (driver.ips(A0), driver.health(A0)) == (["10.0.0.2"], [True])


@pytest.mark.requirement("R18")
def test_new_owner_starts_the_timeouts_at_its_takeover() -> None:
    """Nacos counts from a stale heartbeat, and removes live instances 15-25 s after every heal."""
    driver = steady_node(make_datum(C5, "10.0.0.1"))
    run_fault_free(driver, 97.0)
    driver.run(3.0)
    driver.fail(driver.take_calls(Report, S3)[-1][0])
    taken_over_at = driver.now
    assert driver.owner(C5) == S1
    while driver.health(C5) == [True]:
        driver.run(0.1)
        for call, _ in driver.take_calls(Report, S2):
            driver.respond(call, ReportAnswer())
    assert driver.now - taken_over_at > 15.0


@pytest.mark.requirement("R18", "R23b")
def test_corrected_profile_restarts_the_timeouts_when_the_ring_changes() -> None:
    """A member that has left the ring may have been absorbing heartbeats for some time."""
    driver = steady_node(profile=Profile.CORRECTED)
    driver.ask(register(make_instance()))
    run_fault_free(driver, 14.0)
    driver.set_members(S1)
    run_fault_free(driver, 14.0)
    assert driver.health(A0) == [True]
    run_fault_free(driver, 6.0)
    assert driver.health(A0) == [False]


@pytest.mark.requirement("R18")
def test_timeouts_restart_after_the_node_has_stalled() -> None:
    """They restart one heartbeat period after the stall, because heartbeats may have been missed."""
    driver = steady_node()
    driver.ask(register(make_instance()))
    run_fault_free(driver, 10.0)
    driver.now += 30.0
    run_fault_free(driver, 19.0)
    assert driver.logged("stall")
    assert driver.health(A0) == [True]
    run_fault_free(driver, 7.0)
    assert driver.health(A0) == [False]


@pytest.mark.requirement("R27")
def test_deregistration_is_synced_as_a_change_even_for_the_last_instance() -> None:
    """The empty list remains. Deregistering an unknown instance also succeeds."""
    driver = steady_node(make_datum(A0, "10.0.0.1", "10.0.0.2"))
    assert driver.ask(deregister(A0)) == Done()
    assert driver.ask(deregister(A0, "10.0.0.2")) == Done()
    assert driver.ips(A0) == []
    assert driver.ask(deregister(A0)) == Done()
    assert driver.ask(deregister("DEFAULT_GROUP@@B2")) == Done()
    driver.run(1.0)
    assert [message.data for _, message in driver.take_calls(SyncData, S2)] == [(make_datum(A0),)]
