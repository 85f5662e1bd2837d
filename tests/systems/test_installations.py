"""Servers are found on PATH, and then where packages put them."""

import os
from pathlib import Path

import pytest

from cutheal.systems import Etcd, Nats, RabbitMQ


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
