from cutheal import read_history
from cutheal.harness.report.findings import find_anomalies

LOST_WRITE = """\
{"process": 1, "f": "write", "key": "k", "value": "a", "start": 1, "end": 2}
{"process": 1, "f": "write", "key": "k", "value": "b", "start": 3, "end": 4}
{"process": 2, "f": "read", "key": "k", "value": "a", "start": 5, "end": 6}
"""


def test_a_lost_write_points_at_the_write_and_at_the_read_that_lacks_it(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text(LOST_WRITE)
    history = read_history(path)
    (finding,) = find_anomalies(history, "acknowledged", budget_real_s=60).findings
    _, write, read = history.operations
    assert (finding.kind, finding.lost, finding.culprit) == ("lost", write, read)
