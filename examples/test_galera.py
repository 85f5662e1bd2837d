"""MariaDB Galera with three servers: an isolated server refuses queries, and catches up afterwards.

Copy this file as it is. It needs `apt install mariadb-server` and `pip install pymysql`. The configuration
follows MariaDB's manual. MariaDB does not replicate as root, so under root the servers run as `mysql`.
"""

import shutil
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram

pymysql = pytest.importorskip("pymysql", reason="no pymysql (pip install pymysql)")
LIBRARY = Path("/usr/lib/galera/libgalera_smm.so")
if not shutil.which("mariadbd") or not LIBRARY.exists():
    pytest.skip("no MariaDB Galera (apt install mariadb-server)", allow_module_level=True)

START = f"""
mkdir -p data
cat > my.cnf <<END
[mariadb]
datadir=$PWD/data
socket=$PWD/socket
tmpdir=$PWD  # a starting server deletes all temporary tables that it finds, even those of other servers
bind-address=0.0.0.0
binlog_format=ROW
default_storage_engine=InnoDB
innodb_autoinc_lock_mode=2
innodb_log_file_size=8M
loose-innodb_buffer_pool_size_max=128M  # the default reserves 8 TB, too much for deterministic runs
wsrep_on=ON
wsrep_provider={LIBRARY}
wsrep_cluster_name=shop
wsrep_cluster_address=gcomm://s1,s2,s3
wsrep_provider_options=pc.wait_prim_timeout=PT10M  # s1 has to create its system tables first
END
if [ $(hostname) = s1 ] && [ ! -e data/mysql ]; then
    mariadb-install-db --defaults-file=my.cnf --auth-root-authentication-method=normal
    new=--wsrep-new-cluster
fi
exec mariadbd --defaults-file=my.cnf $new
"""


def connect(node):
    server = {"host": node.host, "port": node.port, "user": "root", "database": "test", "autocommit": True}
    server["ssl_disabled"] = True  # otherwise each connection loads all of the system's certificates

    def query(statement):
        with pymysql.connect(**server) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return [*cursor]

    return query


def is_ready(query):
    return query("SHOW STATUS LIKE 'wsrep_ready'") == [("wsrep_ready", "ON")]


GALERA = ExternalProgram(
    Command(["sh", "-c", START], netns=True, port=3306, user="mysql"),
    connect=connect,
    ready=is_ready,
    no_answer=(pymysql.MySQLError,),
    boot_real_s=300,
    timeout_s=5,  # after this time, the servers mark a silent peer as down
)


@pytest.mark.cluster(program=GALERA, speed=10)
def test_an_isolated_server_refuses_writes_and_catches_up(cluster):
    s1, s2, s3 = cluster.nodes
    s1.api("CREATE TABLE items (id int PRIMARY KEY)")
    with cluster.isolate(s3):
        s1.api("INSERT INTO items VALUES (1)")  # blocks until s3 is marked as down
        cluster.wait_until(lambda: s2.api("SELECT id FROM items"), [(1,)], within_s=100)
        cluster.wait_until(lambda: is_ready(s3.api), False, within_s=100)
        with pytest.raises(pymysql.OperationalError):
            s3.api("INSERT INTO items VALUES (2)")
    cluster.wait_until(lambda: s3.api("SELECT id FROM items"), [(1,)], within_s=300)
