"""`cutheal up` starts a working cluster, and Ctrl-C stops all of it."""

import json
import signal
import subprocess
import sys
from typing import Any

import psutil
import requests

from cutheal.harness.machine.waits.waiting import wait_for

EXIT_REAL_S = 60.0


def test_up_prints_one_json_line_serves_and_leaves_no_process() -> None:
    command = [sys.executable, "-m", "cutheal.harness.cli", "up", "--json", "--cp", "--nodes=2", "--agents=1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as up:
        ready = json.loads(up.stdout.readline())
        try:
            assert_cluster_responds(ready)
        finally:
            descendants = psutil.Process(up.pid).children(recursive=True)
            up.send_signal(signal.SIGINT)
            try:
                assert up.wait(EXIT_REAL_S) == 0
            finally:
                up.kill()
    assert len(descendants) == 6, "launcher, link server and its supervisor, two nodes, an agent"
    assert [process for process in descendants if process.is_running()] == []


def assert_cluster_responds(ready: dict[str, Any]) -> None:
    """Check that every printed URL responds, and that the proxy is the one that was named."""
    assert [node["name"] for node in ready["nodes"]] == ["s1", "s2"]
    assert len({node["raft"] for node in ready["nodes"]}) == 2
    with requests.Session() as session:
        session.trust_env = False

        def get_json(url: str) -> Any:
            return session.get(url, timeout=5).json()

        for node in ready["nodes"]:
            for url in (node["client_url"], node["peer_url"]):
                assert get_json(f"{url}/cutheal/state")["name"] == node["name"]
        proxies = get_json(ready["links"]["api"] + "/proxies")
        assert {"k1-peer-s1-s2", "k1-peer-s2-s1", "k1-client-C1-s1"} <= set(proxies)
        url = ready["nodes"][0]["client_url"] + "/nacos/v1/ns/instance/list?serviceName=ServiceA0"
        wait_for("the agent", lambda: get_json(url)["hosts"], lambda hosts: len(hosts) == 1, EXIT_REAL_S)
    assert (ready["links"]["backend"], ready["links"]["version"]) == ("toxiproxy", "2.12.0")
