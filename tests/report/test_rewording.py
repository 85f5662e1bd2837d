"""Rewording the description of a fault, or the message of an exception, changes no verdict and no report."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal import ConditionNotMet, Instance, NodeDied
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.report.document import build_document
from cutheal.harness.report.run_record import CodeExcerpt, read_record, record_of, write_record
from tests.report.structure import structure_of, verdicts_of

REWORDINGS = ["something happened", "partition {s1} | {s2} (hold)", "s2 lost its power: 9 writes lost"]
"""A description that says nothing, and two that the parser for old files would misread."""


def perform(recording: Recording, node: str, f: str, value: int, outcome: Kind = Kind.OK) -> None:
    recording.writer.write(
        0, Kind.INVOKE, Call(f=f, key="k", value=None if f == "read" else value), node=node
    )
    recording.writer.write(0, outcome, Call(f=f, key="k", value=value))


def reworded(bundle: Path, copy: Path, description: str) -> Path:
    """Copy a bundle, and give every fault in it the same description."""
    shutil.copytree(bundle, copy)
    record = read_record(copy)
    faults = tuple(replace(span, what=description, name=description) for span in record.faults)
    write_record(copy, replace(record, faults=faults))
    history = copy / "history.jsonl"
    events = [json.loads(line) for line in history.read_text().splitlines()]
    for event in events:
        if event["f"] == "fault":
            event["value"] = f"{description} #{event['key']}"  # Success rates are keyed by description.
    history.write_text("".join(json.dumps(event) + "\n" for event in events))
    return copy


def test_rewording_faults_changes_no_verdict_and_no_report(cluster: Cluster, tmp_path: Path) -> None:
    s1, s2, s3 = cluster.nodes
    with cluster.record() as recording:
        perform(recording, "s1", "write", 1)
        with cluster.partition([s1, s2], [s3]):
            # Only s2 fails, so its side is available, but it would not be as a side of its own.
            perform(recording, "s2", "write", 3, Kind.FAIL)
            perform(recording, "s3", "read", 1)
            perform(recording, "s1", "write", 2)
            s1.pause()
            perform(recording, "s3", "read", 1)
            s1.resume()
    bundle = tmp_path / "original"
    bundle.mkdir()
    write_record(bundle, record_of([("", cluster)], test="test_it", error="", command=""))
    shutil.copy(recording.path, bundle / "history.jsonl")
    original, verdicts = build_document(bundle), verdicts_of(bundle / "history.jsonl")
    assert "s3 was partitioned from s1 and s2" in original["headline"]
    *_, success_rates = verdicts["availability"]
    assert success_rates[:2] == [0.5, 1.0]

    for number, description in enumerate(REWORDINGS):
        copy = reworded(bundle, tmp_path / str(number), description)
        assert build_document(copy)["headline"] == original["headline"]
        assert structure_of(build_document(copy)) == structure_of(original)
        assert verdicts_of(copy / "history.jsonl") == verdicts


def headline_with_reworded_message(
    cluster: Cluster, raised: BaseException, statement: str, bundle: Path
) -> str:
    code = CodeExcerpt("test_it.py", 1, 1, (statement,), statement)
    error = f"E   {type(raised).__name__}: new words that say nothing"
    write_record(
        bundle, record_of([("", cluster)], test="test_it", error=error, command="", raised=raised, code=code)
    )
    return build_document(bundle)["headline"]


def test_the_headline_of_a_timeout_does_not_depend_on_its_message(cluster: Cluster, tmp_path: Path) -> None:
    with pytest.raises(ConditionNotMet) as caught:
        cluster.wait_until(lambda: len(cluster.nodes), 5, within_s=0)
    statement = "cluster.wait_until(lambda: len(cluster.nodes), 5, within_s=0)"
    headline = headline_with_reworded_message(cluster, caught.value, statement, tmp_path)
    assert "len(cluster.nodes) was 3 after " in headline
    assert "expected 5" in headline


@pytest.mark.cluster(time_scale=1)  # The instance has no heartbeats, and must not expire during a stall.
def test_the_headline_of_a_divergence_does_not_depend_on_its_message(
    cluster: Cluster, tmp_path: Path
) -> None:
    s1, s2, _ = cluster.nodes
    service = cluster.service_owned_by(s1)
    with cluster.isolate(s2):
        s1.api.register(service, Instance("10.0.0.1", 80))
        with pytest.raises(ConditionNotMet) as caught:
            cluster.wait_converged(within_s=0)
        headline = headline_with_reworded_message(cluster, caught.value, "", tmp_path)
    assert f"{service}: s1 has 10.0.0.1:80" in headline


def test_the_headline_of_a_crash_does_not_depend_on_its_message(cluster: Cluster, tmp_path: Path) -> None:
    os.kill(cluster["s1"].pid, signal.SIGKILL)
    with pytest.raises(NodeDied) as caught:
        cluster.wait_until(lambda: 1, 2, within_s=600)
    headline = headline_with_reworded_message(cluster, caught.value, "", tmp_path)
    assert "s1 was killed by SIGKILL" in headline
    assert "had crashed" not in headline, "the crash is mentioned twice"
