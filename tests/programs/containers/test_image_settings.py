"""What an image contributes: the initial files of volumes, and the shell for health checks."""

import os

import pytest

from cutheal import Compose
from cutheal.harness.machine.disks.mount import can_attach_for

pytestmark = [pytest.mark.usefixtures("compose_tool"), pytest.mark.takes_long]

DOCKERFILE = """
FROM {base}
COPY --chown=999:999 seed /seed
COPY seed /skipped
COPY shell /shell
SHELL ["/shell"]
HEALTHCHECK CMD from the image
"""

SHELL = """#!/bin/sh
echo "$1" >/tmp/checked
"""

SERVICES = """
services:
  db:
    image: {image}
    healthcheck: {{test: from the file}}
    tmpfs: /data
    volumes:
      - private:/seed
      - shared:/shared
      - unseeded:/skipped:nocopy
      - fresh:/not/in/the/image
  web:
    image: {image}
    volumes: ["shared:/shared"]
volumes: {{private: {{}}, shared: {{}}, unseeded: {{}}, fresh: {{}}}}
"""


@pytest.fixture(scope="module")
def cluster(cluster_factory_module, tmp_path_factory, engine, redis_image, several_users):
    if not can_attach_for(engine):
        pytest.skip(f"{engine} cannot see this user's mounts")
    directory = tmp_path_factory.mktemp("seeded")
    (directory / "seed").mkdir()
    (directory / "seed/rows").write_text("from the image\n")
    (directory / "seed/rows").chmod(0o600)
    (directory / "shell").write_text(SHELL)
    (directory / "shell").chmod(0o755)
    (directory / "Dockerfile").write_text(DOCKERFILE.format(base=redis_image))
    image = "shop.example/seeded:1"
    docker_format = ["--format", "docker"] if engine.is_podman else []  # OCI images have no SHELL
    engine.output_of("build", *docker_format, "--tag", image, str(directory), within_real_s=300)
    (directory / "compose.yaml").write_text(SERVICES.format(image=image))
    return cluster_factory_module(nodes=Compose(directory / "compose.yaml"), disk=True)


def run(cluster, node, script):
    return cluster.host(node).run(["sh", "-c", script]).stdout


def test_health_checks_run_in_the_shell_of_the_image(cluster):
    assert run(cluster, "db", "cat /tmp/checked") == "from the file\n"
    assert run(cluster, "web", "cat /tmp/checked") == "from the image\n"


def test_a_new_volume_on_the_disk_has_the_files_of_the_image(cluster):
    assert (
        run(cluster, "db", "echo /seed/* /skipped/*; cat /seed/rows")
        == "/seed/rows /skipped/*\nfrom the image\n"
    )
    if os.geteuid() == 0:
        rows = (cluster["db"].data_dir / "seed/rows").stat()
        assert (rows.st_uid, rows.st_mode & 0o777) == (999, 0o600)


def test_power_loss_affects_the_private_volume_of_a_service_that_also_shares_one(cluster):
    db = cluster["db"]
    run(cluster, "db", "echo unsynced >>/seed/rows; echo shared >/shared/file")
    db.lose_power()
    db.restart()
    assert run(cluster, "db", "cat /seed/rows") == "from the image\n"
    assert run(cluster, "web", "cat /shared/file") == "shared\n"


def test_a_wipe_restores_the_files_of_the_image_and_keeps_shared_volumes(cluster):
    db = cluster["db"]
    run(cluster, "db", "echo changed >/seed/rows; echo kept >/shared/file")
    db.disk.sync()
    db.restart(wipe=True)
    assert run(cluster, "db", "cat /seed/rows /shared/file") == "from the image\nkept\n"
