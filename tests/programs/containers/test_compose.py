"""Services started from a compose file get what the file describes."""

import re

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from cutheal import Compose, ConditionNotMet

pytestmark = [pytest.mark.usefixtures("compose_tool"), pytest.mark.takes_long]

STORES = """
name: shop
services:
  store:
    image: {image}
    hostname: keeper
    scale: 2
    networks: {{default: {{aliases: [cache]}}}}
    environment: {{PRICE: "5$$"}}
    configs:
      - notes
      - {{source: prices, target: /etc/prices.json}}
      - {{source: greet, mode: 0o755}}
    secrets: [password]
    ulimits: {{nofile: 1000, nproc: 4096, core: 0}}
    devices: [{{source: /dev/zero, target: /dev/nothing}}]
    mem_limit: 200m
    volumes:
      - {{type: tmpfs, target: /memory, tmpfs: {{size: 1mb, mode: 0o700}}}}
      - ram:/ram
      - kept:/kept
      - ./not/there/yet:/later
    working_dir: /not/there/either
    stdin_open: true
    tty: true
    sysctls: {{net.ipv4.tcp_syn_retries: 1}}
    extra_hosts: ["host.docker.internal:host-gateway"]
  first:
    image: {image}
    container_name: the-first
    entrypoint: [/bin/sh, -c, "echo done"]
  last:
    image: {image}
    command: redis-server --save ""
    depends_on: {{first: {{condition: service_completed_successfully}}}}
    healthcheck: {{test: [CMD, redis-cli, ping]}}
    restart: always
  never:
    image: {image}
    profiles: [debug]
volumes:
  ram: {{driver_opts: {{type: tmpfs, device: tmpfs, o: size=2m}}}}
  kept: {{external: true}}
configs:
  notes: {{file: notes.txt}}
  prices: {{content: '{{"tea": {{"pot": 5}}}}'}}
  greet: {{content: "#!/bin/sh\\necho hello"}}
secrets: {{password: {{file: notes.txt}}}}
"""


def compose_file(directory, text):
    """Write a compose file and return its services."""
    (directory / "notes.txt").write_text("a note\n")
    (directory / "compose.yaml").write_text(text)
    return Compose(directory / "compose.yaml")


@pytest.fixture(scope="module")
def stores(cluster_factory_module, tmp_path_factory, redis_image):
    text = STORES.format(image=redis_image)
    with pytest.warns(UserWarning, match=r"volumes\.kept"):
        return cluster_factory_module(nodes=compose_file(tmp_path_factory.mktemp("stores"), text))


def test_replicas_resolve_by_all_their_names(stores):
    assert {node.name for node in stores.nodes} == {"store-1", "store-2", "first", "last"}
    for name in ("store-1", "store-2", "store", "cache", "keeper", "shop-store-2"):
        assert stores.host("last").run(["redis-cli", "-h", name, "ping"]).stdout == "PONG\n"


def test_a_container_has_the_settings_of_its_service(stores):
    def run(script):
        return stores.host("store-1").run(["/bin/sh", "-c", script]).stdout.strip()

    assert run("echo $PRICE; ulimit -n; ulimit -Hc; cat /notes") == "5$\n1000\n0\na note"
    assert run("cat /etc/prices.json") == '{"tea": {"pot": 5}}'
    assert run("/greet") == "hello"
    assert run("[ -c /dev/nothing ] && echo device") == "device"
    assert run("cat /run/secrets/password /proc/sys/kernel/hostname") == "a note\nkeeper"
    assert run("cat /proc/sys/net/ipv4/tcp_syn_retries") == "1"
    mounts = run("cat /proc/mounts")
    assert re.search("/memory tmpfs .*size=1024k,mode=700", mounts)
    assert re.search("/ram tmpfs .*size=2048k", mounts)
    assert run("cd /kept && cd /later && cd /proc/1/cwd && pwd -P") == "/not/there/either"


def test_a_restart_policy_brings_a_service_back_and_its_log_continues(stores):
    last = stores["last"]
    client = redis.Redis(last.host, last.port)
    no_retry = Retry(NoBackoff(), 0)  # a retry would shut down the restarted server too

    def run_id():
        return client.info("server")["run_id"]

    for _ in range(2):
        before = run_id()
        redis.Redis(last.host, last.port, retry=no_retry).shutdown(nosave=True)
        stores.wait_until(run_id, lambda now, before=before: now != before, within_s=60)
    stores.wait_until(lambda: last.log.path.read_text().count("Ready to accept") > 2, True, within_s=60)


def test_a_completed_service_does_not_count_as_a_dead_node(stores):
    stores.check_alive()
    assert stores["first"].condition == "done"
    assert stores["last"].terminate().status == 0  # it stays down despite `restart: always`
    stores["last"].restart()
    assert stores["last"].view().ready
    with stores.nemesis(for_s=0) as faults:
        assert "first" not in faults.schedule.nodes


BLOCKED = """
services:
  shop: {{image: {image}, depends_on: {{tables: {{condition: service_completed_successfully}}}}}}
  tables: {{image: {image}, entrypoint: [/bin/sh, -c, "echo no such user; exit 3"], restart: on-failure}}
"""


@pytest.mark.slow
def test_a_startup_timeout_names_the_blocking_dependency(cluster_factory, tmp_path, redis_image, monkeypatch):
    monkeypatch.setattr("cutheal.harness.programs.compose.BOOT_REAL_S", 6)
    with pytest.raises(ConditionNotMet) as timeout:
        cluster_factory(nodes=compose_file(tmp_path, BLOCKED.format(image=redis_image)))
    lines = str(timeout.value).splitlines()
    assert "it waits for tables to be completed" in lines[0]
    assert lines[1:3] == ["last lines of tables:", "    no such user"]
