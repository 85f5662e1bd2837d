"""The versions that `.ci/run downloads` fetches from conda-forge, oldest first. Without them, tests skip.

python -m tests.systems.fetched servers LINK           fetches the servers, and links to `mongod`
python -m tests.systems.fetched couchdb LINK           fetches CouchDB, and links to `couchdb`
"""

import sys
from pathlib import Path

from cutheal.systems import Etcd, MongoReplicaSet, MySQL, Postgres, Redis
from cutheal.systems.downloads import Download

POSTGRES = ("16", "18")
EXTENSIONS = ("vector", "postgis")
REDIS = ("7.4", "8")
MYSQL = ("8.4", "9")
VALKEY = "valkey 9"
MONGODB = "8"
COUCHDB = (3, 3, 1)
ETCD_WITH_SNAPSHOT_BUG, ETCD_WITH_SNAPSHOT_FIX = "3.4.3", "3.4.9"


def fetch_servers() -> Path:
    """Return `mongod`. Debian has none, and the tests that name no version look for it on PATH."""
    mongodb = MongoReplicaSet(version=MONGODB)
    for system, versions in ((Postgres, POSTGRES), (Redis, (*REDIS, VALKEY)), (MySQL, MYSQL)):
        for version in versions:
            system(version=version).prepare(print)
    Postgres(version=POSTGRES[0], extensions=EXTENSIONS).prepare(print)
    for version in (ETCD_WITH_SNAPSHOT_BUG, ETCD_WITH_SNAPSHOT_FIX):
        Etcd(version=version).prepare(print)
    mongodb.prepare(print)
    return mongodb.installation().server.resolve()


def fetch_couchdb() -> Path:
    couchdb = Download(name="CouchDB", packages=["couchdb"], numbers=COUCHDB)
    couchdb.fetch(print)
    return couchdb.cached() / "couchdb"


if __name__ == "__main__":
    fetch = {"servers": fetch_servers, "couchdb": fetch_couchdb}[sys.argv[1]]
    target, link = fetch(), Path(sys.argv[2])
    link.parent.mkdir(parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(target)
