"""Parsing of command-line flags and configuration files, and the errors for invalid values."""

from pathlib import Path

import pytest

from cutheal.nodecore.config import Profile, VerifyBy
from cutheal.nodecore.runtime.member_lookup import LookupKind, create_lookup, fetch_initial_members
from cutheal.nodecore.setting_values import SettingsError
from cutheal.nodecore.settings import parse
from tests.nodecore.runtime.scripted import config


def test_defaults_describe_a_standalone_node() -> None:
    settings = parse([])
    assert (settings.name, settings.client_port, settings.time_scale, settings.members) == (
        "node",
        8848,
        1.0,
        (),
    )


def test_choices_are_case_insensitive(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text('profile = "CORRECTED"')
    settings = parse(["--config", str(tmp_path / "node.toml"), "--log-level", "Debug"])
    assert (settings.profile, settings.log_level) == (Profile.CORRECTED, "debug")


def test_flags_cover_every_setting_that_the_harness_uses() -> None:
    flags = """
        --name s1 --host 127.0.0.1 --client-port 1 --peer-port 2 --address 127.0.0.1:1 --time-scale 0.05
        --member 127.0.0.1:1 --member 127.0.0.1:3,127.0.0.1:4 --dial 127.0.0.1:3=127.0.0.1:33
        --probe-dial 127.0.0.1:80=127.0.0.1:8080 --profile corrected --identity-header X-Who
        --identity-value us --log-level debug --set timings.verify_s=10 --set limits.client_threads=8"""
    settings = parse(flags.split())
    assert settings.members == ("127.0.0.1:1", "127.0.0.1:3", "127.0.0.1:4")
    assert settings.dial == (("127.0.0.1:3", "127.0.0.1:33"),)
    assert settings.probe_dial == (("127.0.0.1:80", "127.0.0.1:8080"),)
    assert settings.profile is Profile.CORRECTED
    assert (settings.timings.verify_s, settings.limits.client_threads) == (10.0, 8)


@pytest.mark.parametrize(
    ("flags", "profile"), [([], Profile.CORRECTED), (["--set", "verify_by=checksums"], Profile.DOCUMENTED)]
)
def test_the_default_profile_is_corrected_unless_checksums_rule_it_out(
    flags: list[str], profile: Profile
) -> None:
    assert parse(flags).profile is profile


def test_verify_by_comes_from_the_file_unless_the_command_line_sets_it(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text('verify_by = "checksums"')
    flags = ["--config", str(tmp_path / "node.toml")]
    assert parse(flags).verify_by is VerifyBy.CHECKSUMS
    assert parse([*flags, "--set", "verify_by=versions"]).verify_by is VerifyBy.VERSIONS


def test_config_file_may_have_a_bom_and_crlf(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_bytes("name = 's1'\r\n".encode("utf-8-sig"))
    assert parse(["--config", str(tmp_path / "node.toml")]).name == "s1"


def test_flags_override_the_config_file(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text(
        'name = "s2"\nmembers = ["127.0.0.1:1", "127.0.0.1:2"]\ntime_scale = 0.1\n'
        '[dial]\n"127.0.0.1:2" = "127.0.0.1:22"\n[timings]\nbeat_s = 2\n[limits]\npeer_threads = 4\n'
    )
    settings = parse(["--config", str(file), "--name", "s9", "--set", "timings.beat_s=3"])
    assert (settings.name, settings.time_scale, settings.timings.beat_s) == ("s9", 0.1, 3.0)
    assert settings.dial == (("127.0.0.1:2", "127.0.0.1:22"),)
    assert settings.limits.peer_threads == 4


@pytest.mark.parametrize(
    ("setting", "named"),
    [
        ("--client-port 70000", "client_port 0 65535 70000"),
        ("--time-scale 0.01", "time_scale 0.02 0.01"),
        ("--time-scale nan", "time_scale 0.02 nan"),
        ("--profile wrong", "profile documented corrected 'wrong'"),
        ("--log-level loud", "log_level debug info warning error 'loud'"),
        ("--member localhost", "members ip:port 'localhost'"),
        ("--dial 127.0.0.1:1", "--dial LEFT=RIGHT '127.0.0.1:1'"),
        ("--dial 127.0.0.1:1=x", "dial ip:port 'x'"),
        ("--set timings.verify_s=soon", "timings.verify_s number 'soon'"),
        ("--set timings.verify_s=0", "timings.verify_s above 0.0"),
        ("--set timings.verify_s=nan", "timings.verify_s above nan"),
        ("--set timings.verify_s=inf", "timings.verify_s finite inf"),
        ("--set limits.client_threads=1.5", "limits.client_threads integer 1.5"),
        ("--set verify_by=md5", "verify_by versions checksums 'md5'"),
        ("--set verify_by=checksums --profile corrected", "verify_by checksums corrected documented"),
        ("--set other.x=1", "--set timings.NAME other.x"),
        ("--identity-header a:b", "identity_header HTTP 'a:b'"),
        ("--name=", "name empty"),
        ("--host=", "host empty"),
        ("--nonsense", "--nonsense"),
        ("--client-port many", "many"),
        ("--set timings.nope=1", "timings.nope report_s"),
        ("--identity-value x", "identity_value identity_header"),
        ("--member 127.0.0.1:1 --members-file f", "members members_file"),
        ("--config /nowhere/node.toml", "/nowhere/node.toml"),
        ("nmae = 's1'", "node.toml 'nmae' address"),
        ("name = 7", "name 7"),
        ("members = '127.0.0.1:1'", "members list '127.0.0.1:1'"),
        ("timings = 3", "timings table 3"),
        ("dial = []", "dial table []"),
        ("= 3", "node.toml line 1"),
    ],
)
def test_invalid_setting_is_reported_with_its_name_and_value(
    tmp_path: Path, setting: str, named: str
) -> None:
    (tmp_path / "node.toml").write_text(setting)
    flags = setting.split() if setting.startswith("--") else ["--config", str(tmp_path / "node.toml")]
    with pytest.raises(SettingsError) as caught:
        parse(flags)
    assert all(name in str(caught.value) for name in named.split())


def test_help_names_every_timing_and_limit(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        parse(["--help"])
    printed = capsys.readouterr().out
    assert ended.value.code == 0
    for name in ("--dial", "--identity-header", "verify_s (5.0)", "probe_ids_max (1024)", "Exit status"):
        assert name in " ".join(printed.split())


@pytest.mark.requirement("R16")
def test_members_come_from_a_file(tmp_path: Path) -> None:
    """As in Nacos' cluster.conf, comments, blank lines, commas, a default port and duplicates are allowed."""
    file = tmp_path / "cluster.conf"
    file.write_text("# three\n127.0.0.1:8858\n\n127.0.0.1 # port 8848\n10.0.0.1:1, 127.0.0.1:8858\n")
    lookup = create_lookup(config(members=(), members_file=str(file)))
    assert (lookup.kind, lookup.location) == (LookupKind.FILE, str(file))
    assert fetch_initial_members(lookup).addresses == ("127.0.0.1:8858", "127.0.0.1:8848", "10.0.0.1:1")


@pytest.mark.requirement("R16")
def test_node_without_members_is_standalone() -> None:
    lookup = create_lookup(config(members=()))
    assert lookup.kind is LookupKind.STANDALONE
    assert fetch_initial_members(lookup).addresses == ("127.0.0.1:8848",)
