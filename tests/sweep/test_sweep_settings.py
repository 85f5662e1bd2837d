"""The command that a finding offers for reproducing it."""

import shlex

import pytest

from cutheal.fixtures.sweep.sweep_settings import read_sweep_settings

OPTIONS = (
    "def pytest_addoption(parser):\n    parser.addoption('--dsn')\n    parser.addoption('--db-password')"
)


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        ("-q -k stock --junitxml out.xml --cutheal-sweep-budget 1m --cutheal-sweep-json=out.json .", ""),
        ("-n 4 -o xfail_strict=true", "-o xfail_strict=true -n0"),
        ("--cutheal-sweep-servers=127.0.0.1:6379", "--cutheal-sweep-servers=127.0.0.1:6379"),
        ("--dsn=postgresql://ann:hunter2@db/shop", "--dsn=postgresql://ann:***@db/shop"),
        ("--db-password=hunter2", "--db-password=***"),
        ("--db-password hunter2", "--db-password ***"),
        ("--db-password=1234", "--db-password=***"),
        ("--dsn=hunter2", "--dsn=***"),
        ("-o dsn=hunter2", "-o dsn=***"),
        ("--dsn=postgresql://db/shop?password=hunter2", "--dsn=postgresql://db/shop?***"),
        ("--dsn=postgresql://ann:hun/ter@2@db", "--dsn=postgresql://ann:***@db"),
        ("--dsn=https://hunter2@hooks.test/hunter", "--dsn=https://***@hooks.test/***"),
        ("--dsn=conftest.py --tb=short -p no:logging -sl", "--dsn=conftest.py --tb=short -p no:logging -sl"),
    ],
)
def test_it_keeps_the_options_of_the_project_but_not_their_passwords(
    pytester: pytest.Pytester, given: str, kept: str
) -> None:
    pytester.makeconftest(OPTIONS)
    settings = read_sweep_settings(pytester.parseconfig("--cutheal-sweep", *given.split()))
    command = settings.reproduce("test_a.py::test_b[c d]", ["--cutheal-fault=1"])
    assert shlex.split(command) == ["pytest", "test_a.py::test_b[c d]", *kept.split(), "--cutheal-fault=1"]
