"""One system of three different programs: a store in Python, etcd in Go, and Redis behind a start script.

Both the store and etcd log that they lead. The same system is in `compose.yaml`.
"""

import sys
from pathlib import Path

from cutheal import Command, Compose, ExternalProgram, HttpOk

HERE = Path(__file__).parent
STORES = ("store1", "store2", "store3")
NAMES = ("etcd", "cache", *STORES)

ETCD = (
    "etcd --data-dir {data_dir}/etcd --heartbeat-interval 20 --election-timeout 100 "
    "--listen-client-urls http://{address} --advertise-client-urls http://{address} "
    "--listen-peer-urls http://{host}:{peer_port}"
)


def programs(*, netns):
    def store_command(name):
        peers = [f"{peer}={{links[{peer}]}}" for peer in NAMES if peer != name]
        return [sys.executable, "-S", str(HERE / "store.py"), name, "{address}", "{data_dir}", *peers]

    commands = {name: store_command(name) for name in STORES}
    store = ExternalProgram(
        Command(commands["store1"], argv_of=commands, env={"MEMBERS": "{members}"}, netns=netns),
        digest="/remember",
        members="/members",
        boot_real_s=120,
    )
    etcd = ExternalProgram(Command(ETCD.split(), netns=netns), ready=HttpOk("/health"), boot_real_s=120)
    cache_command = [str(HERE / "start_cache.sh"), "--bind", "{host}", "--port", "{port}"]
    cache = ExternalProgram(Command(cache_command, netns=netns), boot_real_s=120)
    return {"etcd": etcd, "cache": cache} | dict.fromkeys(STORES, store)


PROXIED = programs(netns=False)
NAMESPACED = programs(netns=True)
COMPOSED = Compose(HERE / "compose.yaml")
