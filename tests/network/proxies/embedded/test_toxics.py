"""The toxics of the embedded backend, driven by a simulated clock."""

from collections.abc import Mapping, Sequence
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.network.proxies.embedded.toxics import (
    CLOSE,
    IDLE,
    TOXIC_TYPES,
    BadAttributes,
    Chunk,
    InputQueue,
    Signal,
    Toxic,
    Wait,
    check_attributes,
)

HOUR_S = 3600.0


class ToxicDriver:
    """Runs one toxic, and records its output with the time of each chunk."""

    def __init__(self, kind: str, *, seed: int = 1, **attributes: int) -> None:
        self.attributes = dict.fromkeys(TOXIC_TYPES[kind].attributes, 0) | attributes
        self.toxic: Toxic = TOXIC_TYPES[kind].make(self.attributes, Random(seed))
        self.queue = InputQueue()
        self.now = 100.0
        self.out: list[tuple[float, bytes]] = []
        self.is_closed = False

    def put(self, *data: bytes, ended: bool = False) -> ToxicDriver:
        self.queue.chunks.extend(Chunk(piece, self.now) for piece in data)
        self.queue.ended = ended
        return self

    def run(self, seconds: float = 0.0) -> ToxicDriver:
        """Advance the clock, stopping at each time that the toxic waits for."""
        end = self.now + seconds
        while not self.is_closed:
            step = self._step_all()
            if not isinstance(step, Wait) or step.until > end:
                break
            self.now = max(self.now, step.until)
        self.now = end
        return self

    def _step_all(self) -> Wait | Signal:
        while True:
            step = self.toxic.step(self.queue, self.now)
            if isinstance(step, Chunk):
                self.out.append((round(self.now - 100.0, 6), step.data))
                continue
            self.is_closed = step is CLOSE
            return step

    @property
    def data(self) -> bytes:
        return b"".join(data for _, data in self.out)


def test_latency_counts_from_the_arrival_of_each_chunk() -> None:
    driver = ToxicDriver("latency", latency=100)
    driver.put(b"a").run(0.01).put(b"b").run(1)
    assert driver.out == [(0.1, b"a"), (0.11, b"b")]


def test_jitter_stays_within_its_bounds_on_both_sides() -> None:
    delays_s = [
        ToxicDriver("latency", seed=n, latency=100, jitter=50).put(b"x").run(1).out[0][0] for n in range(300)
    ]
    assert 0.05 <= min(delays_s) < 0.06
    assert 0.14 < max(delays_s) < 0.15


def test_bandwidth_keeps_its_rate_over_many_chunks() -> None:
    driver = ToxicDriver("bandwidth", rate=100).put(*[b"x" * 1000] * 100).run(2)
    assert driver.out[-1][0] == pytest.approx(1.0)


@pytest.mark.parametrize("chunks", [(b"a",), ()])
def test_reset_peer_closes_a_timeout_after_the_first_chunk_or_eof(chunks: Sequence[bytes]) -> None:
    driver = ToxicDriver("reset_peer", timeout=100).run(HOUR_S)
    assert (driver.is_closed, driver.toxic.is_closing) == (False, False)
    driver.put(*chunks, ended=not chunks).run(0.09)
    assert (driver.is_closed, driver.toxic.is_closing) == (False, True)
    assert driver.toxic.interrupt() == []
    assert driver.run(0.02).is_closed
    assert driver.out == []


@given(size=st.integers(1, 5000), average=st.integers(1, 100), share=st.floats(0, 1), seed=st.integers(0, 99))
def test_slicer_loses_nothing_and_makes_no_piece_empty(
    size: int, average: int, share: float, seed: int
) -> None:
    variation = int(average * share)
    check_attributes("slicer", {"average_size": average, "size_variation": variation, "delay": 0})
    data = Random(seed).randbytes(size)
    driver = ToxicDriver("slicer", seed=seed, average_size=average, size_variation=variation).put(data).run()
    assert driver.data == data
    assert all(1 <= len(piece) <= average + variation for _, piece in driver.out)


LOSSLESS: Mapping[str, Mapping[str, int]] = {
    "noop": {},
    "latency": {"latency": 30, "jitter": 20},
    "bandwidth": {"rate": 3},
    "slow_close": {"delay": 40},
    "slicer": {"average_size": 7, "size_variation": 3, "delay": 500},
}


@pytest.mark.parametrize("kind", LOSSLESS)
@given(data=st.lists(st.tuples(st.binary(min_size=1, max_size=900), st.floats(0, 0.2), st.booleans())))
def test_lossless_toxics_deliver_every_byte_in_order(
    kind: str, data: Sequence[tuple[bytes, float, bool]]
) -> None:
    driver = ToxicDriver(kind, **LOSSLESS[kind])
    for chunk, seconds, interrupts in data:
        driver.put(chunk).run(seconds)
        if interrupts:
            driver.out += [(0, chunk.data) for chunk in driver.toxic.interrupt()]
    driver.put(ended=True).run(HOUR_S)
    assert driver.data == b"".join(chunk for chunk, _, _ in data)
    assert driver.is_closed


@pytest.mark.parametrize(
    ("kind", "attributes"),
    [
        ("bandwidth", {"rate": -1}),
        ("slicer", {"average_size": 0, "size_variation": 0}),
        ("slicer", {"average_size": 5, "size_variation": 6}),
    ],
)
def test_attributes_that_crash_toxiproxy_are_rejected(kind: str, attributes: Mapping[str, int]) -> None:
    """Toxiproxy 2.12 accepts these, and crashes on the first data."""
    with pytest.raises(BadAttributes, match=kind):
        check_attributes(kind, attributes)


def test_an_idle_toxic_sets_no_timer() -> None:
    for kind in TOXIC_TYPES:
        driver = ToxicDriver(kind, **LOSSLESS.get(kind, {}))
        assert driver.toxic.step(driver.queue, driver.now) is IDLE
