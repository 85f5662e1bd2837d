"""`DeadlineQueue` returns each key once, and only after its deadline."""

from hypothesis import given
from hypothesis import strategies as st

from cutheal.nodecore.core.timers import DeadlineQueue

steps = st.lists(
    st.tuples(st.sampled_from(["set", "set", "forget", "take"]), st.sampled_from("abcd"), st.integers(0, 20)),
    max_size=40,
)


@given(steps)
def test_deadline_queue_matches_a_dict_model(history: list[tuple[str, str, int]]) -> None:
    queue, model = DeadlineQueue(), dict[str, float]()
    for action, key, moment in history:
        if action == "set":
            queue.schedule(key, moment)
            model[key] = moment
        elif action == "forget":
            queue.cancel(key)
            model.pop(key, None)
            assert queue.earliest() == min(model.values(), default=None)
        else:
            expected = sorted(name for name, at in model.items() if at <= moment)
            assert queue.pop_due(moment) == expected
            model = {name: at for name, at in model.items() if name not in expected}


def test_rescheduling_a_key_does_not_grow_the_heap() -> None:
    queue = DeadlineQueue()
    for moment in range(5000):
        queue.schedule("a", 10_000.0 + moment)
    assert queue.pop_due(0.0) == []
    assert len(queue._heap) == 1
    assert queue.pop_due(15_000.0) == ["a"]
