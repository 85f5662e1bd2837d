"""A file that Redis includes hides no setting from cutheal."""

import pytest

from cutheal import ProgramError, Unsupported
from cutheal.systems import Redis, RedisCluster, RedisSentinel
from cutheal.systems.redis_server import DAMAGED_TAIL, UNKNOWN_DURABILITY, UNREAD_FILE
from tests.systems.contract import require

SAFE = "appendonly yes\nappendfsync always\n"

CASES = {
    "plain": ({"a": SAFE}, {"include": "DIR/a"}, True),
    "case, quotes and CRLF": (
        {"a": '\t"AppendOnly"  \'YES\'\r\nAPPENDFSYNC "\\x61lways"\r\n  # appendonly no\r\n'},
        {"Include": "DIR/a"},
        True,
    ),
    "nested": ({"a": "appendonly no\nINCLUDE 'DIR/b {c}'", "b {c}": SAFE}, {"include": "DIR/a"}, True),
    "braces": ({"b {c}": SAFE}, {"include": '"DIR/b {{c}}"'}, True),
    "later line": (
        {"a": "include DIR/b\nappendonly no\nappendfsync no", "b": SAFE},
        {"include": "DIR/a"},
        False,
    ),
    "later setting": ({"a": SAFE}, {"include": "DIR/a", "appendonly": False, "appendfsync": "no"}, False),
    "earlier setting": ({"a": SAFE}, {"appendonly": False, "appendfsync": "no", "include": "DIR/a"}, True),
    "glob": ({"1.c": "appendonly no\n", "2.c": SAFE, "3.d": "appendonly no"}, {"include": "DIR/*.c"}, True),
    "glob of hidden files": ({".a.c": SAFE}, {"include": "DIR/*.c"}, False),
    "included twice": ({"a": "include DIR/b\ninclude DIR/b", "b": SAFE}, {"include": "DIR/a"}, True),
    "usual values": (
        {"a": f'dir ./\ndaemonize no\nlogfile ""\nprotected-mode yes\n{SAFE}'},
        {"include": "DIR/a", "protected-mode": False},
        True,
    ),
}


@pytest.fixture
def write(tmp_path):
    """Writes files, and returns the settings with their directory in place of DIR."""

    def write_files(files, settings):
        for name, text in files.items():
            (tmp_path / name).write_bytes(text.replace("DIR", str(tmp_path)).encode())
        return {
            name: value.replace("DIR", str(tmp_path)) if isinstance(value, str) else value
            for name, value in settings.items()
        }

    return write_files


def believed(system):
    """Return whether cutheal takes `appendonly` to be on, and `appendfsync` to be always."""
    store = require(system).clients().replicated
    return store.durable, store.known_losses["power_loss"] == DAMAGED_TAIL


@pytest.mark.parametrize(("files", "settings", "is_safe"), CASES.values(), ids=CASES)
def test_cutheal_reads_what_the_server_reads(cluster_factory, write, files, settings, is_safe):
    system = Redis(1, settings=write(files, settings), netns=False)
    assert believed(system) == (is_safe, is_safe)
    api = cluster_factory(program=system).nodes[0].api
    seen = [api.call("CONFIG", "GET", name).split()[1] for name in ("appendonly", "appendfsync")]
    assert (seen[0] == "yes", seen[1] == "always") == (is_safe, is_safe)


@pytest.mark.parametrize("path", ["own.conf", "DIR/{name}.conf", "DIR/{name}*.conf", "DIR/missing.conf"])
def test_the_summary_says_what_a_file_may_hide_that_only_the_node_can_find(write, path):
    def stated(settings):
        store = require(RedisSentinel(settings=write({}, settings))).clients().replicated
        return store.durable, UNKNOWN_DURABILITY in store.left_out

    assert stated({"appendonly": False, "include": path}) == (False, True)
    assert stated({"include": path, "appendonly": False}) == (False, False)
    assert stated({"include": path, "appendonly": True}) == (True, False)


def test_a_scenario_that_such_a_file_rules_out_says_so(cluster_factory, write):
    files = {f"redis{number}.conf": SAFE for number in (1, 2, 3)}
    system = Redis(3, settings=write(files, {"include": "DIR/{name}.conf"}), netns=False)
    cluster = cluster_factory(program=require(system))
    assert cluster.check_replication("power_loss").verdict == "not applicable"
    assert any(UNKNOWN_DURABILITY in found.text for found in cluster.parts.take_observations())


@pytest.mark.parametrize(("path", "is_in_doubt"), [("own.conf", True), ("DIR/a", False)])
def test_the_prediction_of_an_outage_admits_that_a_file_was_not_read(write, path, is_in_doubt):
    settings = write({"a": ""}, {"save": "", "include": path})
    loss = require(Redis(settings=settings, netns=False)).outage_loss
    assert (UNREAD_FILE in loss) is is_in_doubt


def test_a_file_may_name_a_log_and_protect_servers_that_are_reached_on_loopback(
    cluster_factory, write, tmp_path
):
    settings = write({"a": "logfile DIR/log\nprotected-mode yes"}, {"include": "DIR/a"})
    assert cluster_factory(program=require(Redis(settings=settings, netns=False))).leader()
    assert (tmp_path / "log").read_text()


@pytest.mark.parametrize(("last", "is_lost"), [('save ""', True), ("save 60 1", False)])
def test_an_outage_is_predicted_from_an_included_file(write, last, is_lost):
    settings = write({"a": f'save 900 1\nsave ""\n{last}'}, {"include": "DIR/a"})
    assert (require(Redis(settings=settings, netns=False)).outage_loss is not None) is is_lost


@pytest.mark.parametrize("system", [Redis, RedisSentinel, RedisCluster])
def test_all_refused_settings_of_a_file_are_named_even_if_it_is_written_late(write, system):
    late = require(system(settings=write({}, {"include": "DIR/a"})))
    lines = ["port 7000", "bind 127.0.0.1", "dir /a", "daemonize yes", "slaveof a 1"]
    lines += ["requirepass hunter2", "protected-mode yes", "min-replicas-to-write 5", "include DIR/a"]
    write({"a": "\n".join(lines)}, {})
    with pytest.raises(ProgramError) as caught:
        late.programs("")
    assert [line for line in lines if line.split()[0] not in str(caught.value)] == []
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    ("files", "cause"), [({}, "No such file"), ({"a": f"\ufeff{SAFE}"}, "Bad directive")]
)
def test_a_file_that_the_server_cannot_read_gets_one_line(cluster_factory, write, files, cause):
    with pytest.raises(ProgramError, match=f"^.*{cause}.*$"):
        cluster_factory(program=require(Redis(1, settings=write(files, {"include": "DIR/a"}), netns=False)))


@pytest.mark.slow
def test_sentinel_refuses_a_failover_for_any_of_several_renamed_commands(cluster_factory, write):
    settings = write({"a": 'rename-command SLAVEOF ""\nrename-command KEYS ""'}, {"include": "DIR/a"})
    with pytest.raises(Unsupported, match="SLAVEOF"):
        cluster_factory(program=require(RedisSentinel(settings=settings))).fail_over()


def test_only_a_server_in_a_namespace_may_listen_on_all_addresses(write):
    settings = write({"a": "bind * -::*"}, {"include": "DIR/a"})
    assert require(Redis(settings=settings, netns=True))
    with pytest.raises(ProgramError, match="bind"):
        Redis(settings=settings, netns=False)


def test_a_file_may_repeat_the_password_and_then_protect_the_server(cluster_factory, write):
    settings = write({"a": "requirepass abc\nmasterauth abc\nprotected-mode yes"}, {"include": "DIR/a"})
    assert cluster_factory(program=require(Redis(settings=settings, password="abc"))).leader()
