"""A property-based test of the outbox, against a model of the pending changes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.distro.outbox import Outbox
from cutheal.nodecore.core.model.events import KeyChange
from cutheal.nodecore.core.store import EPHEMERAL_INSTANCES


@pytest.mark.requirement("R11")
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("add"), st.sampled_from("abcd"), st.sampled_from(list(KeyChange))),
            st.tuples(
                st.sampled_from(["take", "sent", "failed", "expedite"]),
                st.just(""),
                st.just(KeyChange.CHANGE),
            ),
        ),
        max_size=40,
    )
)
def test_outbox_keeps_the_latest_unacknowledged_change_of_each_key(
    history: list[tuple[str, str, KeyChange]],
) -> None:
    outbox = Outbox(1.0, Limits(sync_batch_keys_max=2), lambda _: 0)
    waiting: dict[str, KeyChange] = {}
    in_flight: dict[str, KeyChange] = {}
    now = 0.0
    for action, name, change in history:
        now += 0.7
        if action == "add":
            outbox.add(EPHEMERAL_INSTANCES, name, change, now)
            waiting[name] = change
        elif action == "take" and (batch := outbox.start_batch(now)) is not None:
            assert not in_flight, "one batch in flight"
            assert 1 <= len(batch.keys) <= 2
            in_flight = {pending_key: waiting.pop(pending_key) for pending_key in batch.keys}
            assert set(in_flight.values()) == {batch.change}
        elif action == "sent":
            outbox.in_flight = None
            in_flight = {}
        elif action == "failed":
            outbox.requeue(now, 5.0)
            waiting, in_flight = {**in_flight, **waiting}, {}
        elif action == "expedite":
            outbox.expedite(now)
        expected = {**in_flight, **waiting}
        assert len(outbox) == len(expected)
        assert all(outbox.is_pending(pending_key) == (pending_key in expected) for pending_key in "abcd")
