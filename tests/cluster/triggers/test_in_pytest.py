"""What a pytest run reports about triggers."""

from cutheal.harness.search.replay_case import ReplayCase


def test_a_trigger_that_is_left_waiting_is_a_gap_unless_the_test_is_skipped(inner):
    result = inner(
        test="""
        pytestmark = pytest.mark.cluster(nodes=1)

        def test_left_armed(cluster):
            cluster.on_log("never logged").kill()

        def test_skipped(cluster):
            cluster.on_log("never logged").kill()
            pytest.skip("for another reason")
        """
    )
    result.assert_outcomes(failed=1, skipped=1)
    result.stdout.fnmatch_lines(["*_ test_left_armed _*", "inconclusive: *'never logged'*"])


def test_the_report_and_the_bundle_show_a_triggered_kill(inner):
    bundles = inner.pytester.path / "bundles"
    result = inner(
        f"--cutheal-bundles={bundles}",
        test="""
        @pytest.mark.cluster(nodes=2)
        def test_fails(cluster):
            with cluster.on_log(r"\\w", node="s1").kill("s2") as fault:
                cluster["s1"].restart()
                fault.wait(within_s=600)
                assert cluster["s2"].is_running
        """,
    )
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["* s: s2 killed when s1 logged *"])
    [schedule_file] = bundles.rglob("schedule.json")
    [applied] = ReplayCase.read(schedule_file).applied
    assert [str(fault) for fault in applied.faults] == ["kill s1", "kill s2"]
    assert "killed when s1 logged" in schedule_file.with_name("report.html").read_text()


def test_a_fault_that_never_started_cannot_pass_unnoticed(inner):
    result = inner(
        test="""
        @pytest.fixture(scope="module")
        def shared(cluster_factory_module):
            return cluster_factory_module(nodes=1)

        def test_hidden_by_an_expected_error(shared):
            with pytest.raises(ConnectionError), shared.on_log("never logged").kill():
                raise ConnectionError("for another reason")

        def test_no_fault_was_chosen(shared):
            shared.on_log("never armed")

        def test_failed_anyway(shared):
            with shared.on_log("not reached").kill():
                raise ConnectionError

        def test_is_not_blamed(shared):
            pass
        """
    )
    result.assert_outcomes(passed=1, failed=3)
    result.stdout.fnmatch_lines(
        [
            "*_ test_hidden_by_an_expected_error _*",
            "inconclusive: *'never logged'*",
            "*_ test_no_fault_was_chosen _*",
            "inconclusive: *'never armed'*",
        ]
    )
