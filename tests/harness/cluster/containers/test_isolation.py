"""The private copy of a Compose project shares nothing writable with the user."""

from pathlib import Path

import pytest

from stormcellar.harness.cluster.containers.isolation import PrivateModel
from stormcellar.harness.cluster.containers.model import extended, read_yaml
from stormcellar.harness.cluster.containers.project import own_layers
from stormcellar.harness.core.interfaces.cluster import ClusterError


def isolated(services, share=(), taken=(), directory=Path("/"), **others):
    private = PrivateModel(
        {"services": services, **others}, "run", directory, share, lambda port: port not in taken
    )
    private.use_copies("/copies")
    return private


def test_built_image_gets_own_name():
    build = {"context": ".", "tags": ["app:2"], "pull": True}
    services = {
        "App": {"image": "app", "build": build},
        "job": {"image": "app:latest", "pull_policy": "always"},
    }
    found = isolated(services).model["services"]
    assert found["App"] == {
        "image": "run-0-app",
        "build": {"context": ".", "labels": {"stormcellar.build": "run"}},
    }
    assert found["job"] == {"image": "run-0-app"}


def test_container_name_becomes_an_alias():
    services = {"db": {"container_name": "pg"}, "tool": {"network_mode": "container:pg"}}
    assert isolated(services).model["services"] == {
        "db": {"networks": {"default": {"aliases": ["pg"]}}},
        "tool": {"network_mode": "service:db"},
    }


def test_writable_mounts_share_one_copy(tmp_path):
    (tmp_path / "data" / "logs").mkdir(parents=True)
    (tmp_path / "link").symlink_to("data")
    writer = [
        f"{tmp_path}/link:/data",
        {"type": "bind", "source": f"{tmp_path}/data/logs", "target": "/logs"},
    ]
    reader = [f"{tmp_path}/data/logs:/logs:ro", "/usr:/usr:ro", f"{tmp_path}/missing:/in:ro", "/anonymous"]
    private = isolated({"a": {"volumes": writer}, "b": {"volumes": reader}})
    assert private.originals == [tmp_path / "data", tmp_path / "missing"]
    assert [service["volumes"] for service in private.model["services"].values()] == [
        ["/copies/0:/data", {"type": "bind", "source": "/copies/0/logs", "target": "/logs"}],
        ["/copies/0/logs:/logs:ro", "/usr:/usr:ro", "/copies/1:/in:ro", "/anonymous"],
    ]


def test_relabelling_counts_as_writing(tmp_path):
    assert isolated({"a": {"volumes": [f"{tmp_path}:/in:ro,Z"]}}).originals == [tmp_path]


def test_shared_path_is_not_copied(tmp_path):
    private = isolated({"a": {"volumes": [f"{tmp_path}/data:/data"]}}, share=["./data"], directory=tmp_path)
    assert (private.originals, private.model["services"]["a"]["volumes"]) == ([], [f"{tmp_path}/data:/data"])


NFS = {"driver_opts": {"type": "nfs", "device": ":/data"}}
BOUND = {"type": "none", "o": "bind"}


@pytest.mark.parametrize(
    ("declared", "mode", "share", "expected"),
    [
        (None, "rw", (), {"name": "run_v"}),
        ({"name": "mine"}, "rw", (), {"name": "run_v"}),
        ({"name": "mine"}, "rw", ["mine"], {"name": "mine", "external": True}),
        ({"external": True}, "rw", (), {"name": "run_v"}),
        ({"external": {"name": "mine"}}, "ro", (), {"name": "mine", "external": True}),
        (NFS, "rw", (), {"name": "run_v"}),
        (NFS, "rw", ["v"], {**NFS, "name": "run_v"}),
        ({"driver": "cloud"}, "ro", (), {"name": "run_v"}),
        (
            {"driver_opts": {**BOUND, "device": "/usr"}},
            "rw",
            (),
            {"name": "run_v", "driver_opts": {**BOUND, "device": "/copies/0"}},
        ),
    ],
)
def test_volumes_are_the_runs_own(declared, mode, share, expected):
    private = isolated({"a": {"volumes": [f"v:/data:{mode}"]}}, share, volumes={"v": declared})
    assert private.model["volumes"] == {"v": expected}


@pytest.mark.parametrize("declared", [{"external": True}, {"name": "proxy"}, {"driver": "macvlan"}])
def test_networks_are_the_runs_own(declared):
    assert isolated({}, networks={"n": declared}).model["networks"] == {"n": {"name": "run_n"}}


def test_shared_network_is_joined():
    private = isolated({}, ["n"], networks={"n": {"name": "proxy"}})
    assert private.model["networks"] == {"n": {"name": "proxy", "external": True}}


@pytest.mark.parametrize(
    ("service", "name"),
    [
        ({"network_mode": "host"}, "host"),
        ({"network_mode": "container:vpn"}, "vpn"),
        ({"volumes_from": ["container:store:rw"]}, "store"),
        ({"volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"]}, "/var/run/docker.sock"),
        ({"volumes": ["/sys/fs/cgroup:/sys/fs/cgroup"]}, "/sys/fs/cgroup"),
        ({"volumes": ["/var/run:/var/run:rw"]}, "/var/run"),
        ({"use_api_socket": True}, "use_api_socket"),
    ],
)
def test_ways_out_need_permission(service, name):
    with pytest.raises(ClusterError, match=f"--share {name}$"):
        isolated({"a": service})
    assert isolated({"a": service}, [name]).model["services"] == {"a": service}


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("privileged", True),
        ("devices", ["/dev/sda:/dev/sda"]),
        ("cap_add", ["IPC_LOCK", "SYS_TIME"]),
        ("pid", "host"),
        ("logging", {"driver": "fluentd"}),
        ("external_links", ["production"]),
        ("of_the_future", "x"),
    ],
)
def test_unknown_setting_is_left_out(key, value):
    private = isolated({"a": {"user": "1", key: value}})
    assert private.model["services"] == {"a": {"user": "1"}}
    assert [f"--share {key}" in note for note in private.notes] == [True]
    assert isolated({"a": {key: value}}, share=[key]).model["services"] == {"a": {key: value}}


def test_harmless_settings_are_kept():
    service = {"cap_add": ["cap_ipc_lock"], "logging": {"options": {}}, "ipc": "shareable", "x-own": 1}
    private = isolated({"a": {**service, "privileged": False}})
    assert (private.model["services"], private.notes) == ({"a": {**service, "privileged": False}}, [])


def test_unused_share_is_refused():
    with pytest.raises(ClusterError, match="--share typo"):
        isolated({"a": {}}, ["typo"])


def test_only_taken_ports_move():
    ports = [
        "80:80",
        "127.0.0.1:81:80/udp",
        "[::1]:81:80",
        {"target": 80, "published": "81"},
        "80-82:80-82",
        81,
    ]
    moved = isolated({"a": {"ports": ports}}, taken={81}).model["services"]["a"]["ports"]
    assert moved == ["80:80", "127.0.0.1::80/udp", "[::1]::80", {"target": 80}, "80-82", 81]


def test_extends_merges_by_target():
    base = {"command": ["a"], "volumes": ["x:/a", "y:/b"], "environment": {"A": "1"}, "cap_add": ["X"]}
    own = {"command": ["b"], "volumes": ["z:/b"], "environment": {"B": "2"}, "cap_add": ["Y"]}
    merged = {"volumes": ["x:/a", "z:/b"], "environment": {"A": "1", "B": "2"}, "cap_add": ["X", "Y"]}
    assert extended(base, own) == {"command": ["b"], **merged}


def test_yaml_of_compose_is_read():
    assert read_yaml("a: [=, 2020-01-01]\nb: !override [1]") == {"a": ["=", "2020-01-01"], "b": [1]}


def test_only_own_layers_are_removed():
    base, first, second, unprinted, stranger = (digit * 64 for digit in "abcde")
    output = "".join(f" ---> {id[:12]}\n" for id in (base, first, second))
    parents = {first: base, unprinted: second, second: first, stranger: base}
    assert own_layers(output, parents) == [unprinted, second, first]
