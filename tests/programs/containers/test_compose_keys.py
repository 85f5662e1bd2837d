"""How each key of a compose file is translated or refused. Compose reads the files; nothing is started."""

import json
import re
from types import SimpleNamespace

import pytest

from cutheal import BadSpec, Compose, NoContainers, ProgramError
from cutheal.harness.programs import compose
from cutheal.harness.programs.containers import FilePermissions
from cutheal.harness.resolver.clusters import resolve

pytestmark = pytest.mark.usefixtures("compose_tool")


@pytest.fixture
def read(tmp_path):
    """Return a function that reads the text of a compose file and returns its containers by node name."""

    def read(text):
        (tmp_path / "compose.yaml").write_text(f"name: shop\n{text}")
        return {name: program.runs for name, program in Compose(tmp_path / "compose.yaml").items()}

    return read


def test_a_compose_file_becomes_a_node_for_each_replica(tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text("services:\n  db: {image: db, deploy: {replicas: 2}}\n  web: {image: web}\n")
    plan = resolve(nodes=Compose(file))
    assert list(plan.nodes) == ["db-1", "db-2", "web"]
    assert plan.netns


@pytest.fixture
def web(read):
    """Return a function that returns the container of a service with the given keys."""
    return lambda keys, rest="": read(f"services:\n  web: {{image: web, {keys}}}\n{rest}")["web"]


@pytest.mark.parametrize(
    ("keys", "options"),
    [
        ("ulimits: {core: 0}", "--ulimit core=0:0"),
        ("ulimits: {core: {soft: 0, hard: 0}}", "--ulimit core=0:0"),
        ("ulimits: {core: {soft: 0, hard: 100}}", "--ulimit core=0:100"),
        ("ulimits: {core: -1}", "--ulimit core=-1"),
        ("devices: [/dev/fuse]", "--device /dev/fuse:/dev/fuse:rwm"),
        ("devices: ['/dev/sda:/dev/xvda:r']", "--device /dev/sda:/dev/xvda:r"),
        ("devices: [{source: /dev/fuse, target: /dev/fuse}]", "--device /dev/fuse:/dev/fuse:rwm"),
        ("devices: [vendor.example/gpu=all]", "--device vendor.example/gpu=all"),
        ("sysctls: [net.core.somaxconn=0]", "--sysctl net.core.somaxconn=0"),
        ("sysctls: {net.core.somaxconn: 0}", "--sysctl net.core.somaxconn=0"),
        ("tmpfs: /run", "--tmpfs /run"),
        ("group_add: [0, mail]", "--group-add 0 --group-add mail"),
        ("environment: [SHOP_NEVER_SET]", "--env SHOP_NEVER_SET"),
        ("security_opt: ['seccomp:profile.json']", "--security-opt seccomp={directory}/profile.json"),
        ("security_opt: ['seccomp:unconfined']", "--security-opt seccomp:unconfined"),
        ("volumes: [{type: tmpfs, target: /t, read_only: true}]", "--mount type=tmpfs,target=/t,readonly"),
        ("deploy: {resources: {limits: {pids: 9}}}", "--pids-limit 9"),
        ("init: false, x-team: blue", ""),
    ],
)
def test_short_and_long_forms_become_engine_options(web, tmp_path, keys, options):
    assert web(keys).options == options.format(directory=tmp_path).split()


@pytest.mark.parametrize(
    ("keys", "field", "value"),
    [
        ("expose: [53/udp, 8080-8085/tcp]", "port", 8080),
        ("expose: [53/udp]", "port", None),
        ("ports: [{target: 53, protocol: udp}, {target: 80}]", "port", 80),
        ("networks: {default: {ipv4_address: 10.0.0.1}}", "port", None),
        ("command: []", "argv", None),
        ('environment: {A: "a$$b$$$$c"}', "env", {"A": "a$b$$c"}),
        ("restart: always, deploy: {restart_policy: {condition: none}}", "restart", ""),
        ("deploy: {restart_policy: {max_attempts: 3}}", "restart", "on-failure:3"),
        ("restart: unless-stopped, deploy: {restart_policy: {max_attempts: 3}}", "restart", "on-failure:3"),
        ("extra_hosts: ['host.docker.internal:host-gateway']", "aliases", ("web", "shop-web-1")),
        ("container_name: front", "aliases", ("web", "front")),
        ("healthcheck: {test: 'exit 0'}", "health", "exit 0"),
        ("healthcheck: {test: [CMD, ping, db]}", "health", ("ping", "db")),
        ("healthcheck: {test: [NONE]}", "health", ()),
        ("healthcheck: {disable: true}", "health", ()),
        ("healthcheck: {interval: 1s}", "health", None),
        ("volumes: ['/srv:/srv:ro,rshared']", "volumes", ["/srv:/srv:ro,rshared"]),
        ("volumes: [/cache]", "volumes", ["/cache"]),
        (
            "volumes: [{type: volume, target: /c, volume: {nocopy: true}}]",
            "volumes",
            ["anonymous.0:/c:nocopy"],
        ),
    ],
)
def test_keys_become_container_fields(web, keys, field, value):
    assert getattr(web(keys), field) == value


@pytest.mark.parametrize(
    ("keys", "named"),
    [
        ("network_mode: host", "services.web.network_mode"),
        ("gpus: all", "services.web.gpus"),
        ("extra_hosts: ['prices:10.0.0.1']", "services.web.extra_hosts.prices"),
        ("extra_hosts: {prices: 10.0.0.1}", "services.web.extra_hosts.prices"),
        ("command: ping 10.0.0.1, networks: {default: {ipv4_address: 10.0.0.1}}", "services.web.networks"),
        ("volumes: [./conf:/conf], networks: {default: {ipv4_address: 10.0.0.1}}", "services.web.networks"),
        ("configs: [peers], networks: {default: {ipv4_address: 10.0.0.1}}", "services.web.networks"),
        ("volumes: ['${SHOP_DATA}:/data']", "SHOP_DATA"),
        ("volumes: ['kept:/data']", "services.web.volumes"),
        ("volumes: [{type: bind, source: ./no, target: /n, bind: {create_host_path: false}}]", "volumes.0"),
        ("volumes: [{type: bind, source: '/a:b', target: /n}]", "/a:b"),
        ("secrets: [token]", "SHOP_NEVER_SET"),
        ("secrets: [vault]", "services.web.secrets.vault"),
        ("expose: [http]", "services.web.expose"),
        ("scale: 1000000000", "services.web.scale"),
        ("build: {context: ., ssh: [default]}", "services.web.build.ssh"),
        ("imagine: this", "imagine"),
    ],
)
def test_unsupported_settings_are_refused_by_name(web, tmp_path, keys, named):
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "peers").write_text("10.0.0.1:80")
    rest = """
volumes: {kept: {driver_opts: {type: nfs}}}
configs: {peers: {file: conf/peers}}
secrets: {token: {environment: SHOP_NEVER_SET}, vault: {external: true}}
"""
    with pytest.raises(ProgramError, match=re.escape(named)):
        web(keys, rest)


@pytest.mark.parametrize(
    ("keys", "named"),
    [
        ("dns: 10.0.0.1", "dns"),
        ("memswap_limit: 1g", "memswap_limit"),
        ("deploy: {restart_policy: {delay: 5s}}", "deploy.restart_policy.delay"),
        ("networks: {default: {mac_address: '02:00:00:00:00:01'}}", "networks.default.mac_address"),
        ("volumes: [{type: bind, source: /a, target: /a, bind: {recursive: disabled}}]", "bind.recursive"),
        ("volumes: ['remote:/data']", "remote"),
        ("configs: [{source: notes, mode: 0755}]", "configs.notes.mode"),
    ],
)
def test_ignored_keys_get_a_note(web, keys, named):
    rest = "volumes: {remote: {driver: rexray}}\nconfigs: {notes: {file: notes.txt}}"
    (note,) = web(keys, rest)._compose.notes
    assert named in note


def test_an_ordinary_service_gets_no_note(web):
    keys = "ports: ['80:80'], volumes: ['./a:/a:z'], labels: [a=b], healthcheck: {test: ls, retries: 3}"
    assert web(keys)._compose.notes == ()


def test_an_optional_dependency_is_not_required_to_become_healthy(read):
    containers = read("""services:
  web: {image: web, depends_on: {extra: {condition: service_healthy, required: false}}}
  worker: {image: web, depends_on: {db: {condition: service_healthy}}}
  extra: {image: extra, healthcheck: {test: [CMD, "false"]}}
  db: {image: db, healthcheck: {test: [CMD, "true"]}}""")
    assert (containers["extra"].is_awaited, containers["db"].is_awaited) == (False, True)
    assert containers["web"].after == {"extra": "healthy"}


@pytest.mark.parametrize(
    ("keys", "permissions"),
    [
        ("", FilePermissions(0o444)),
        ("mode: 0755", FilePermissions(0o755)),
        ("mode: '0400', uid: '999', gid: '0'", FilePermissions(0o400, 999, 0)),
    ],
)
def test_a_config_keeps_its_mode_and_owner(web, keys, permissions):
    container = web(f"configs: [{{source: start, {keys}}}]", "configs: {start: {content: 'echo hi'}}")
    assert container._compose.permissions == {"/start": permissions}


def test_configs_and_secrets_may_be_empty_or_come_from_the_environment(web, monkeypatch):
    monkeypatch.setenv("SHOP_TOKEN", "s3cret")
    rest = "configs: {empty: {content: ''}}\nsecrets: {token: {environment: SHOP_TOKEN}}"
    assert web("configs: [empty], secrets: [token]", rest).files == {
        "/empty": "",
        "/run/secrets/token": "s3cret",
    }


@pytest.mark.parametrize(("timeout", "seconds"), [("1s", 30), ("1m30s", 90)])
def test_a_long_health_check_timeout_is_kept(web, timeout, seconds):
    assert web(f"healthcheck: {{test: ls, timeout: {timeout}}}")._compose.check_timeout_real_s == seconds


def test_each_replica_has_its_own_container_name(read):
    containers = read("services: {web: {image: web, scale: 2}}")
    assert containers["web-1"].aliases == ("web", "shop-web-1")
    assert containers["web-2"].aliases == ("web", "shop-web-2")


def test_a_replica_and_a_service_cannot_have_the_same_name(read):
    with pytest.raises(ProgramError, match="web-1"):
        read("services: {web: {image: web, scale: 2}, web-1: {image: other}}")


def test_a_service_cannot_join_the_network_of_one_without_replicas(read):
    with pytest.raises(ProgramError, match=r"web\.network_mode"):
        read("services: {vpn: {image: vpn, scale: 0}, web: {image: web, network_mode: 'service:vpn'}}")


def test_only_the_shared_volumes_of_a_service_are_off_its_disk(read, tmp_path):
    db = read("""services:
  db: {image: db, volumes: ["data:/data", "data:/again", "certs:/certs", "alias:/alias"]}
  web: {image: web, volumes: ["certs:/certs", "original:/original"]}
volumes: {data: {}, certs: {}, original: {name: one}, alias: {name: one}}""")["db"]
    plan = SimpleNamespace(disk=True, data_dir=str(tmp_path), container="shop-db")
    assert [bool(db._on_disk(volume, plan)) for volume in db.volumes] == [True, True, False, False]
    assert "shop-db/data,target=/again" in db._on_disk("data:/again", plan)[1]


def test_a_cluster_takes_up_to_50_services(tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text("services: {web: {image: web, scale: 50}}")
    assert len(resolve(nodes=Compose(file)).nodes) == 50
    file.write_text("services: {web: {image: web, scale: 51}}")
    with pytest.raises(BadSpec, match=r"50.*services.*51"):
        resolve(nodes=Compose(file))


def test_a_reserved_device_gets_a_warning(web):
    with pytest.warns(UserWarning, match=r"services\.web\.deploy.*devices"):
        web("deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}")


def test_an_unset_variable_gets_a_warning(web):
    with pytest.warns(UserWarning, match="SHOP_PASSWORD"):
        web('environment: {PASSWORD: "${SHOP_PASSWORD}"}')


def test_build_settings_become_build_arguments(web):
    keys = "cache_from: [web], cache_to: [web], labels: {a: b}, tags: [web:2], pull: true, no_cache: true"
    assert {"--pull", "--no-cache", "web:2", "a=b"} < set(web(f"build: {{context: ., {keys}}}").build)


def test_profiles_select_services_and_must_exist(tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text("services: {web: {image: web}, shell: {image: web, profiles: [debug]}}")
    assert [*Compose(file, profiles="debug")] == [*Compose(file, profiles=["debug"])] == ["shell", "web"]
    with pytest.raises(ProgramError, match="debugg"):
        dict(Compose(file, profiles=["debugg"]))


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(ProgramError, match=r"no\.yaml"):
        dict(Compose(tmp_path / "no.yaml"))


def test_an_oversized_file_is_refused(tmp_path):
    with (tmp_path / "compose.yaml").open("wb") as file:
        file.truncate(17 * 2**20)
    with pytest.raises(ProgramError, match="16 MiB"):
        dict(Compose(tmp_path / "compose.yaml"))


def fake_tool(tmp_path, script):
    tool = tmp_path / "docker-compose"
    tool.write_text(f"#!/bin/sh\n{script}\n")
    tool.chmod(0o755)
    return (str(tool),)


@pytest.mark.parametrize(
    ("script", "named"),
    [
        (f"echo '{'[' * 5000}{']' * 5000}'", "100"),
        ("truncate -s 65M /dev/stdout", "64 MiB"),
        ("echo services:", "JSON"),
    ],
    ids=["deep", "large", "yaml"],
)
def test_unusable_output_of_the_tool_is_refused_in_one_line(read, tmp_path, monkeypatch, script, named):
    monkeypatch.setattr(compose, "find_tool", lambda: fake_tool(tmp_path, script))
    with pytest.raises(ProgramError, match=named) as refusal:
        read("")
    assert "\n" not in str(refusal.value)


def test_the_output_of_older_compose_versions_is_understood(read, tmp_path, monkeypatch):
    service = {
        "image": "web",
        "devices": ["/dev/fuse:/dev/fuse"],
        "extra_hosts": {"host.docker.internal": "host-gateway"},
        "configs": [{"source": "start", "mode": 0o755}],
    }
    output = json.dumps(
        {"name": "shop", "services": {"web": service}, "configs": {"start": {"content": "x"}}}
    )
    monkeypatch.setattr(compose, "find_tool", lambda: fake_tool(tmp_path, f"echo '{output}'"))
    container = read("")["web"]
    assert container.options == ["--device", "/dev/fuse:/dev/fuse"]
    assert container._compose.permissions["/start"].mode == 0o755


def test_compose_1_is_refused_with_the_packages_to_install(tmp_path, monkeypatch):
    """Debian 12 ships this version."""
    monkeypatch.setattr(
        compose, "TOOLS", (fake_tool(tmp_path, "echo docker-compose version 1.29.2, build x"),)
    )
    with pytest.raises(NoContainers, match=r"1\.29\.2.*docker-compose-v2"):
        compose.find_tool.__wrapped__()  # bypasses the cache
