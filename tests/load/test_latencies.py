"""`Latencies` agrees with the hdrhistogram package, which wrote the load results of releases up to 0.8."""

import warnings
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cutheal.harness.load.latencies import HIGHEST_US, Latencies

with warnings.catch_warnings():
    # Python 3.14 deprecates how hdrhistogram declares its ctypes structures.
    warnings.filterwarnings("ignore", "Due to '_pack_'", DeprecationWarning)
    from hdrh.histogram import HdrHistogram

PERCENTILES = [0, 0.1, 25, 50, 90, 99, 99.9, 99.999, 100]
MAGNITUDES = st.integers(0, 31).flatmap(lambda bits: st.integers(1 << bits, min(2 << bits, HIGHEST_US)))


def reference(latencies_us: list[int], digits: int = 3) -> Any:
    histogram = HdrHistogram(1, HIGHEST_US, digits)
    for latency_us in latencies_us:
        histogram.record_value(latency_us)
    return histogram


@given(st.lists(MAGNITUDES, min_size=1))
@example([1, 3, 2047, 2048, 2049, 4095, 4096, HIGHEST_US])
@example([7] * 20_000)
def test_statistics_and_encoding_equal_those_of_hdrhistogram(latencies_us: list[int]) -> None:
    theirs, ours = reference(latencies_us), Latencies(latencies_us)
    stored = theirs.encode().decode()
    assert ours.encoded() == stored
    percentiles_us = theirs.get_percentile_to_value_dict(PERCENTILES)
    for latencies in (ours, Latencies.merged([stored])):
        assert latencies.count == len(latencies_us)
        assert latencies.all_ms(PERCENTILES) == {key: value / 1000 for key, value in percentiles_us.items()}
        assert latencies.max_ms == theirs.get_max_value() / 1000
        assert latencies.mean_ms == theirs.get_mean_value() / 1000


def test_histograms_merge_and_clamp_values_out_of_range() -> None:
    whole = Latencies([*range(1, 2_000), 500])
    parts = [Latencies(range(1, 1_000)).encoded(), "", Latencies([500, *range(1_000, 2_000)]).encoded()]
    merged = Latencies.merged(parts)
    assert (merged.count, merged.as_json()) == (2_000, whole.as_json())
    assert merged.ms(50) == 0.999
    assert Latencies([HIGHEST_US * 5]).max_ms == pytest.approx(HIGHEST_US / 1000, rel=0.001)
    assert Latencies([-5]).max_ms == 0.001
    assert set(Latencies.merged([]).as_json().values()) == {0}


@pytest.mark.parametrize(
    "text",
    ["no histogram", Latencies([5]).encoded()[:-8], reference([5000], digits=2).encode().decode()],
    ids=["garbage", "truncated", "other precision"],
)
def test_unusable_histogram_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=text[:8]):
        Latencies.merged([text])


def test_percentile_above_100_is_rejected() -> None:
    with pytest.raises(ValueError, match="999"):
        Latencies([5]).ms(999)
