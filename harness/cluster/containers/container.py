"""A container as its engine describes it. Pure: `parse` reads the output of `docker inspect`, which podman's
equals."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime
from ipaddress import ip_network
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.harness.cluster.attached.namespaces import Attachment as Attachment

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
NUMBER: Final = "com.docker.compose.container-number"
FILES: Final = "com.docker.compose.project.config_files"
DIRECTORY: Final = "com.docker.compose.project.working_dir"
ONE_OFF: Final = "com.docker.compose.oneoff"
"""The labels that docker compose and podman-compose give to containers."""


class Container(NamedTuple):
    """`pid`: its first process in the engine's kernel; 0 if it does not run. `started`: the time of its last
    start. `ports`: the port of the engine's machine by each published port, and `bound`: the address at which
    that port listens, or "" for all addresses. `restarts`: whether the engine restarts it when it exits.
    `volumes`: their names by path; directories of the machine have none. `network_mode`: such as `host` or
    `container:ID`. `is_transient`: the engine removes it when it exits. `image`: the id of its image.
    `is_stopped`: Podman says that somebody has stopped it, which suspends its restart policy."""

    id: str
    labels: Mapping[str, str]
    status: str
    exit_status: int
    pid: int
    started: str
    attachments: tuple[Attachment, ...]
    ports: tuple[tuple[int, int], ...]
    restarts: bool
    volumes: Mapping[str, str]
    bound: Mapping[int, str] = {}
    name: str = ""
    network_mode: str = ""
    is_transient: bool = False
    image: str = ""
    environment: Mapping[str, str] = {}
    command: tuple[str, ...] = ()
    finished: str = ""
    is_stopped: bool = False

    def runs_here(self) -> bool:
        """Whether its `pid` is one of this machine, and not of the engine's virtual machine."""
        try:
            return self.id in Path(f"/proc/{self.pid}/cgroup").read_text()
        except OSError:
            return False

    @property
    def network_owner(self) -> str:
        """The id of the container whose network namespace it uses, usually its own."""
        kind, _, other = self.network_mode.partition(":")
        return other if kind == "container" else self.id

    @property
    def is_one_off(self) -> bool:
        """Whether `compose run` made it. podman-compose shows that only in the name."""
        return self.labels.get(ONE_OFF) == "True" or bool(re.search(r"[_-]tmp\d+$", self.name))

    @property
    def project(self) -> str:
        return self.labels.get(PROJECT, "")

    @property
    def service(self) -> str:
        return self.labels.get(SERVICE, "")

    @property
    def replica(self) -> str:
        """The name of the service, with the number of this container among its replicas."""
        return f"{self.service}.{self.labels.get(NUMBER, 1)}"

    @property
    def files(self) -> list[Path]:
        """The Compose files that it was made from."""
        directory = Path(self.labels.get(DIRECTORY, ""))
        return [(directory / name).resolve() for name in self.labels.get(FILES, "").split(",") if name]

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple([attachment.address for attachment in self.attachments])


def parse(found: Mapping[str, Any]) -> Container:
    state, network = found["State"], found["NetworkSettings"]
    networks = (network.get("Networks") or {}).values()
    mounts = [mount for mount in found["Mounts"] if mount["Type"] == "volume"]
    config, host = found["Config"], found["HostConfig"]
    published = _published(network.get("Ports") or {})
    return Container(
        id=found["Id"],
        labels=config.get("Labels") or {},
        status=state["Status"],
        exit_status=state["ExitCode"],
        pid=0 if state["Status"] == "restarting" else state["Pid"],
        started=state["StartedAt"],
        attachments=tuple([attachment for each in networks for attachment in _attachments(each)]),
        ports=tuple([(port, int(binding["HostPort"])) for port, binding in published.items()]),
        restarts=host["RestartPolicy"]["Name"] not in ("", "no"),
        volumes={mount["Destination"]: mount["Name"] for mount in mounts},
        bound={port: _address(binding) for port, binding in published.items()},
        name=found.get("Name", "").removeprefix("/"),
        network_mode=host.get("NetworkMode", ""),
        is_transient=host.get("AutoRemove", False),
        image=found.get("Image", ""),
        environment=dict([pair.partition("=")[::2] for pair in config.get("Env") or ()]),
        command=tuple(config.get("Cmd") or ()),
        finished=state.get("FinishedAt", ""),
        is_stopped=state.get("StoppedByUser", False),
    )


def seconds(time: str) -> float:
    """An engine's time in seconds since 1970. It is 0 for what has not happened, which has the year 1."""
    return datetime.fromisoformat(time).timestamp() if time >= "1970" else 0.0


def _attachments(network: Mapping[str, Any]) -> list[Attachment]:
    families = [
        ("IPAddress", "IPPrefixLen", "Gateway"),
        ("GlobalIPv6Address", "GlobalIPv6PrefixLen", "IPv6Gateway"),
    ]
    return [
        Attachment(
            network[address], ip_network(f"{network[address]}/{network[bits]}", strict=False), network[gate]
        )
        for address, bits, gate in families
        if network.get(address)
    ]


def _published(ports: Mapping[str, Any]) -> dict[int, Mapping[str, str]]:
    """One binding of each port, for IPv4 if possible: `{"6379/tcp": [{"HostIp": "", "HostPort":
    "16379"}]}`."""
    return {
        int(port.removesuffix("/tcp")): min(bindings, key=lambda binding: ":" in binding["HostIp"])
        for port, bindings in ports.items()
        if bindings and port.endswith("/tcp")
    }


def _address(binding: Mapping[str, str]) -> str:
    return "" if binding["HostIp"] in ("0.0.0.0", "::") else binding["HostIp"]
