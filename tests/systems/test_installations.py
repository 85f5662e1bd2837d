"""Servers are found on PATH, and then where packages put them. `version=` selects one of them."""

import os
from pathlib import Path

import pytest

from cutheal import NotInstalled, ProgramError
from cutheal.systems import BY_NAME, Etcd, MongoReplicaSet, MySQL, Nats, Patroni, Postgres, RabbitMQ, Redis
from tests.systems.contract import require


def write_script(path, text=""):
    path.parent.mkdir(parents=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def test_a_server_in_sbin_is_found_with_the_path_of_an_ordinary_user(monkeypatch, tmp_path):
    if not Path("/usr/sbin/nats-server").exists():
        pytest.skip("This needs Debian's nats-server.")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert Nats().installation().server == Path("/usr/sbin/nats-server")


def test_the_first_rabbitmq_on_path_that_is_no_wrapper_is_used(monkeypatch, tmp_path):
    wrapper, server = (write_script(tmp_path / name / "sbin/rabbitmq-server") for name in ("usr", "my own"))
    (tmp_path / "my own/plugins/rabbit-4.9.1").mkdir(parents=True)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:{server.parent}", prepend=os.pathsep)
    assert RabbitMQ().installation().version == (4, 9, 1)


@pytest.mark.parametrize(("directory", "version"), [("shims", (3, 6)), ("bin", (3, 4))])
def test_only_a_shim_gets_the_variables_of_its_version_manager(monkeypatch, tmp_path, directory, version):
    script = write_script(tmp_path / directory / "etcd", "echo ${ASDF_ETCD_VERSION:-3.4}")
    monkeypatch.setenv("ASDF_ETCD_VERSION", "3.6")
    assert Etcd(bin_dir=script.parent).installation().version == version


@pytest.fixture
def install(monkeypatch, tmp_path):
    """Put a server that prints this text at the end of an otherwise empty PATH."""
    directories = []

    def add(name, text):
        script = write_script(tmp_path / str(len(directories)) / name, text)
        directories.append(str(script.parent))
        monkeypatch.setenv("PATH", os.pathsep.join(directories))
        return script

    return add


@pytest.mark.parametrize("version", [96, "96", 96.4, "96.4", " v96.4 ", "PostgreSQL 96", "postgresql-96.4"])
def test_an_installed_server_that_matches_is_used_wherever_it_is(install, version):
    install("postgres", "echo PostgreSQL 960.4")
    install("postgres", "exit 1")
    matching = install("postgres", "echo PostgreSQL 96.4")
    Postgres(version=version).prepare(pytest.fail)
    assert Postgres(version=version).installation().server == matching


@pytest.mark.parametrize(
    ("system", "image", "version"),
    [
        (Postgres, "postgres:16", "postgresql 16"),
        (Postgres, "16.4-alpine3.20", "16.4"),
        (Patroni, "docker.io/library/postgres:16-bookworm@sha256:0a1b", "postgresql 16"),
        (Redis, "valkey/valkey:9-alpine", "valkey 9"),
        (Postgres, "bitnami/postgresql:15.18.0-debian-12-r5", "postgresql 15.18"),
        (Redis, "bitnami/redis:7.4.1-debian-12-r3", "redis 7.4.1"),
        (MySQL, "8.4-oraclelinux9", "8.4"),
        (MySQL, "mariadb:10.11-jammy", "mariadb 10.11"),
        (MongoReplicaSet, "mongo:8-noble", "mongodb 8"),
        (RabbitMQ, "rabbitmq:4-management-alpine", "rabbitmq 4"),
        (Etcd, "localhost:5000/coreos/etcd:v3.5.21", "etcd 3.5.21"),
    ],
)
def test_a_version_may_be_written_as_an_image(system, image, version):
    assert system(version=image) == system(version=version)


@pytest.mark.parametrize(
    "image", ["postgres:latest", "postgres:alpine", "18-rc1", "postgis/postgis:16-3.4", "mongo:16"]
)
def test_an_image_without_a_clear_version_of_the_server_is_refused(image):
    with pytest.raises(ProgramError, match="version: "):
        Postgres(version=image).installation()


def test_a_number_and_its_string_describe_the_same_system():
    assert (Postgres(version=16), Redis(version=7.4)) == (Postgres(version="16"), Redis(version="7.4"))


@pytest.mark.parametrize("version", [3.10, 14.20, True, "", "16.x", ">=16", "16.", -1, (16, 4), float("inf")])
def test_a_value_that_is_no_clear_version_is_refused(version):
    with pytest.raises(ProgramError, match="version: "):
        Postgres(version=version).installation()


@pytest.mark.parametrize(
    ("system", "version", "named"),
    [
        (Postgres, 11, "12"),
        (Redis, "6.0", r"6\.2"),
        (Redis, "keydb 6", "valkey"),
        (Patroni, 16, "postgresql 16"),
    ],
)
def test_a_version_that_cannot_work_is_refused_without_a_download(system, version, named):
    with pytest.raises(ProgramError, match=named):
        system(version=version).prepare(pytest.fail)


@pytest.mark.parametrize(
    ("system", "name", "fork", "text"),
    [
        (Redis, "redis-server", "Valkey", "Valkey server v=97.2.5"),
        (MySQL, "mysqld", "MariaDB", "97.2.5-MariaDB"),
    ],
)
def test_a_fork_matches_only_by_its_name(install, system, name, fork, text):
    install(name, f"echo {text}")
    assert system().installation().release == f"{fork} 97.2.5"
    assert system(version=f"{fork} 97").installation() == system(version=fork).installation()
    with pytest.raises(NotInstalled):
        system(version=97).installation()


def test_a_bin_dir_with_another_version_is_an_error_that_is_never_skipped(install):
    bin_dir = install("postgres", "echo PostgreSQL 96.4").parent
    assert Postgres(version=96, bin_dir=bin_dir).installation().version == (96, 4)
    with pytest.raises(ProgramError, match=r"97.*96\.4") as raised:
        Postgres(version=97, bin_dir=bin_dir).prepare(pytest.fail)
    assert not isinstance(raised.value, NotInstalled)


@pytest.mark.slow
@pytest.mark.parametrize("system", BY_NAME.values(), ids=BY_NAME)
def test_every_system_checks_its_version_and_states_it_for_reports(system):
    found = require(system()).installation()
    programs = system(version=found.release).programs("")
    assert found.release in next(iter(programs.values())).version
    assert all(program.version for program in programs.values())
    with pytest.raises(ProgramError, match="999"):
        system(version=999).programs("")


def test_patroni_takes_the_version_of_its_postgres(install):
    install("patroni", "echo patroni 4.0.1")
    install("etcd", "echo 3.5.0")
    install("postgres", "echo PostgreSQL 95.1")
    postgres = install("postgres", "echo PostgreSQL 96.4")
    for tool in ("psql", "pg_ctl"):
        postgres.with_name(tool).symlink_to(postgres)
    assert (
        Patroni(version="postgresql 96").programs("")["pg1"].version == "Patroni 4.0.1 with PostgreSQL 96.4"
    )
