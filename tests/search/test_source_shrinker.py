"""A test that already uses direct fault calls is shrunk statement by statement."""

from textwrap import dedent

from cutheal.harness.search.source_shrinker import remove_faults, smaller_sources

DIRECT_CALLS = """\
def test_it(cluster):
    answer = ask(cluster, "/a")
    assert answer.ok
    with cluster.partition(["s1"], ["s2", "s3"]):
        cluster.run_for(20)
        answer = ask(cluster, "/b")
        assert answer.ok
    cluster["s1"].kill()"""


def test_shrinking_keeps_the_failed_assertion_and_the_line_before_it() -> None:
    variants = [*smaller_sources(DIRECT_CALLS, "assert answer.ok")]
    assert variants == sorted(variants, key=len)
    least = DIRECT_CALLS
    while less := next(smaller_sources(least, "assert answer.ok"), None):
        least = less
    assert least == 'def test_it(cluster):\n    answer = ask(cluster, "/a")\n    assert answer.ok'
    assert any("run_for(10)" in variant for variant in variants)
    assert any('(["s1"], ["s3"])' in variant for variant in variants)


def test_the_wait_after_the_last_heal_is_kept() -> None:
    variants = [
        *smaller_sources(
            DIRECT_CALLS.replace('cluster["s1"].kill()', "cluster.run_for(50)"), "assert answer.ok"
        )
    ]
    assert {variant.splitlines()[-1] for variant in variants} == {"    cluster.run_for(50)"}


def test_the_clients_are_still_stopped_and_the_system_still_settles() -> None:
    source = dedent(
        """\
        def test_it(cluster):
            with cluster.check("set", JOBS) as clients:
                cluster["s1"].kill()
                clients.stop()
                cluster.wait_until(queue_length, 0, within_s=60)
                cluster.run_for(8)
                cluster["s2"].kill()"""
    )
    variants = [*smaller_sources(source, 'with cluster.check("set", JOBS) as clients:')]
    settling = "\n".join(source.splitlines()[3:6])
    assert all(settling in variant for variant in variants)
    assert any('"s1"' not in variant for variant in variants)
    assert any('"s2"' not in variant for variant in variants)


def test_the_control_keeps_the_work_but_drops_faults_and_other_assertions() -> None:
    """Another assertion may hold only while a cut is active."""
    under_a_cut = DIRECT_CALLS.replace("assert answer.ok", "assert answer.is_stale", 1)
    assert "is_stale" not in remove_faults(under_a_cut, "assert answer.ok")
    assert "is_stale" in remove_faults(under_a_cut, "cluster.wait_converged()")
    assert remove_faults(DIRECT_CALLS, "assert answer.ok") == dedent(
        """\
        def test_it(cluster):
            answer = ask(cluster, "/a")
            assert answer.ok
            cluster.run_for(20)
            answer = ask(cluster, "/b")
            assert answer.ok
            pass"""
    )


def test_the_control_does_not_wait_for_a_trigger_that_it_has_dropped() -> None:
    source = dedent(
        """\
        def test_it(cluster):
            paused = cluster.on_message("vote").pause()
            with cluster.on_log("elected").kill() as fault:
                fault.wait(within_s=30)
                writer.wait()
            paused.wait()
        """
    )
    statements = [line.strip() for line in remove_faults(source, "writer.wait()").splitlines()[1:]]
    assert statements == ["pass", "pass", "writer.wait()", "pass"]
