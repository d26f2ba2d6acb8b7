"""Turns the model of a Compose project into that of a private copy, which shares nothing writable with the
user.

A project name of its own is not enough, because a file can fix the names of containers, images, volumes and
networks, and can mount directories. Each of these gets a replacement that belongs to the run. Whatever has no
replacement is refused, unless the user allows it with `--share`. Nothing here talks to the engine.

Images that had to be downloaded stay after a run, as do BuildKit's cache and the image of the helper. With a
remote engine, a bind mount is only copied if the same path exists on this machine, and is empty otherwise.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from copy import deepcopy
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.cluster.containers import model as models
from stormcellar.harness.cluster.containers.known_settings import unknown_settings
from stormcellar.harness.cluster.containers.model import Model, Mount, Service
from stormcellar.harness.core.interfaces.cluster import ClusterError

BUILT_BY: Final = "stormcellar.build"
"""The label of the images that a run builds. It makes them differ from the user's images, which the build
cache would otherwise hand out again under the same id."""
KERNEL_TREES: Final = (Path("/proc"), Path("/sys"), Path("/dev"))
HARMLESS_DEVICES: Final = ("null", "zero", "random", "urandom")


class PrivateModel:
    """`model` is the private copy, once `use_copies` has been called. `originals` are the files and
    directories that must be copied for it; none lies within another. `notes` tell the user how the copy
    differs. `directory` is the project's, and `is_free` says whether a port of the machine can be published.
    Raises `ClusterError` for a project that cannot be isolated."""

    def __init__(
        self, model: Model, run: str, directory: Path, share: Collection[str], is_free: Callable[[int], bool]
    ) -> None:
        self.model = deepcopy({key: value for key, value in model.items() if key != "name"})
        self.notes: list[str] = []
        self._run = run
        self._directory = directory
        self._share = share
        self._shared: set[str] = set()
        self._services: dict[str, Service] = self.model["services"]
        self.model.get("x-podman", {}).pop("in_pod", None)
        self._rename_images()
        self._rename_containers()
        self._rename_volumes()
        self._rename_networks()
        for name, service in self._services.items():
            self._refuse_ways_out(name, service)
            self._leave_out_unknown(name, service)
            self._move_ports(name, service, is_free)
            service.pop("profiles", None)
            if "replicas" in (deploy := service.get("deploy") or {}):
                deploy.setdefault("mode", "replicated")  # podman-compose needs it to be spelled out
        self.originals = self._choose_originals()
        if unused := [name for name in share if name not in self._shared]:
            raise ClusterError(
                f"--share {unused[0]}: the project mounts no such path, and has no such volume, network "
                "or setting"
            )

    def use_copies(self, folder: str) -> list[str]:
        """Points the mounts to the copies, which are FOLDER/0, FOLDER/1 and so on in the order of
        `originals`. Returns the paths below the folder that are mounted."""
        used = []

        def copy_of(source: str) -> str:
            path = Path(source).resolve()
            for number, original in enumerate(self.originals):
                if path.is_relative_to(original) and not self._is_shared_path(path):
                    used.append(str(str(number) / path.relative_to(original)))
                    return f"{folder}/{used[-1]}"
            return source

        for service in self._services.values():
            for place, mount in enumerate(models.mounts(service)):
                if mount.kind == "bind":
                    service["volumes"][place] = models.with_source(
                        service["volumes"][place], copy_of(mount.source)
                    )
        for volume in self.model["volumes"].values():
            if _directory_of(volume):
                volume["driver_opts"]["device"] = copy_of(_directory_of(volume))
        return sorted(set(used))

    def _rename_images(self) -> None:
        """Builds under the run's own names, and pulls only what is missing, so that no tag of the user
        moves."""
        renamed = {}
        for number, (name, service) in enumerate(self._services.items()):
            if service.get("pull_policy") != "never":
                service.pop("pull_policy", None)
            if not (build := service.get("build")):
                continue
            own = f"{self._run}-{number}-{re.sub('[^a-z0-9]+', '-', name.lower())}".rstrip("-")
            renamed[str(service.get("image")).removesuffix(":latest")] = service["image"] = own
            build["labels"] = {**models.as_mapping(build.get("labels")), BUILT_BY: self._run}
            for key in ("tags", "cache_to", "pull"):
                build.pop(key, None)
        for service in self._services.values():
            if "image" in service:
                service["image"] = renamed.get(service["image"].removesuffix(":latest"), service["image"])

    def _rename_containers(self) -> None:
        """Drops `container_name`. Other services still reach the container by that name."""
        owners = {
            its.pop("container_name"): name for name, its in self._services.items() if "container_name" in its
        }
        for alias, name in owners.items():
            if "network_mode" not in (service := self._services[name]):
                service["networks"] = networks = models.as_mapping(service.get("networks") or ["default"])
                for key, its in networks.items():
                    networks[key] = {**(its or {}), "aliases": [*(its or {}).get("aliases", ()), alias]}
        for service in self._services.values():
            for key in ("network_mode", "ipc", "pid"):
                kind, _, other = str(service.get(key)).partition(":")
                if kind == "container" and other in owners:
                    service[key] = f"service:{owners[other]}"
            for place, source in enumerate(service.get("volumes_from") or ()):
                other, colon, mode = source.removeprefix("container:").partition(":")
                if source.startswith("container:") and other in owners:
                    service["volumes_from"][place] = owners[other] + colon + mode

    def _rename_volumes(self) -> None:
        mounts = [mount for _, mount in self._mounts() if mount.kind == "volume"]
        declared = self.model.get("volumes") or {}
        self.model["volumes"] = volumes = {}
        for key in [key for key in declared if any(mount.source == key for mount in mounts)]:
            volume, own = declared[key] or {}, f"{self._run}_{key}"
            name = _name_of(key, volume)
            is_written = any(mount.source == key and mount.is_writable for mount in mounts)
            is_named = volume.get("external") or volume.get("name", own) != own
            is_remote = _is_elsewhere(volume) and not _directory_of(volume)
            if (is_named and self._is_shared(key, name)) or (volume.get("external") and not is_written):
                volumes[key] = {"name": name, "external": True}
            elif is_remote and _is_local(volume) and (self._is_shared(key) or not is_written):
                volumes[key] = {**volume, "name": own}  # removing it only unmounts the data
            elif volume.get("external") or is_remote:
                volumes[key] = {"name": own}
                remedy = f"; --share {key} uses yours" if is_named or _is_local(volume) else ""
                self.notes.append(f"the run has an empty volume in place of {key}{remedy}")
            else:
                volumes[key] = {**volume, "name": own}

    def _rename_networks(self) -> None:
        """In a network of the user's, the names of services would stand for the containers of both
        projects."""
        networks = self.model["networks"] = dict(self.model.get("networks") or {})
        if any("default" in (service.get("networks") or ()) for service in self._services.values()):
            networks.setdefault("default", {})
        for key, network in [(key, network or {}) for key, network in networks.items()]:
            name, own = _name_of(key, network), f"{self._run}_{key}"
            is_outside = network.get("external") or network.get("driver", "bridge") != "bridge"
            if (is_outside or name not in (key, own)) and self._is_shared(key, name):
                networks[key] = network if name in (key, own) else {"name": name, "external": True}
            elif is_outside:
                networks[key] = {"name": own, **({"ipam": network["ipam"]} if network.get("ipam") else {})}
                self.notes.append(
                    f"the run has a network of its own in place of {key}; --share {key} uses yours"
                )
            else:
                networks[key] = {**network, "name": own}
                (network.get("driver_opts") or {}).pop("com.docker.network.bridge.name", None)

    def _refuse_ways_out(self, name: str, service: Service) -> None:
        """Refuses access to the machine's network, to other containers, and to the engine."""
        found = [(key, str(service.get(key))) for key in ("network_mode", "ipc", "pid")]
        found += [("volumes_from", source) for source in service.get("volumes_from") or ()]
        for key, value in found:
            if value.startswith(("container:", "ns:")):
                self._demand_shared(
                    value.split(":")[1], f"{name} has {key}: {value}, which is outside the project"
                )
        if service.get("network_mode") == "host":
            self._demand_shared(
                "host", f"{name} has network_mode: host, so it would use this machine's ports"
            )
        if "host-gateway" in str(service.get("extra_hosts")):
            self.notes.append(
                f"{name} has an address of this machine in extra_hosts, and can reach its services"
            )
        for key in ("use_api_socket", "provider"):
            if service.get(key):
                self._demand_shared(
                    key, f"{name} has {key}, with which it can change things outside the project"
                )

    def _leave_out_unknown(self, name: str, service: Service) -> None:
        left_out = [key for key in unknown_settings(service) if not self._is_shared(key)]
        for key in left_out:
            del service[key]
        if left_out:
            self.notes.append(
                f"the run's {name} has no {' and no '.join(left_out)}, because a private copy only keeps "
                f"settings that are known to stay within the project; --share {left_out[0]} keeps that one"
            )

    def _move_ports(self, name: str, service: Service, is_free: Callable[[int], bool]) -> None:
        for place, item in enumerate(service.get("ports") or ()):
            if taken := [port for port in models.fixed_ports(item) if not is_free(port)]:
                service["ports"][place] = models.with_any_port(item)
                self.notes.append(
                    f"port {taken[0]} is in use, so the run's {name} is published at another one"
                )

    def _choose_originals(self) -> list[Path]:
        """A path that does not exist is among them even if it is mounted read-only, because the engine would
        create it."""
        found = set()
        for name, mount in self._mounts():
            source = (
                mount.source
                if mount.kind == "bind"
                else _directory_of(self.model["volumes"].get(mount.source))
            )
            if not source or self._is_shared_path(path := Path(source).resolve()):
                continue
            is_of_kernel = any(path.is_relative_to(tree) for tree in KERNEL_TREES)
            if _is_socket(path) or (is_of_kernel and mount.is_writable and path.name not in HARMLESS_DEVICES):
                self._demand_shared(source, f"{name} mounts {source}, which cannot be copied")
            elif not is_of_kernel and (mount.is_writable or is_missing(path)):
                found.add(path)
        return sorted(path for path in found if found.isdisjoint(path.parents))

    def _mounts(self) -> Iterator[tuple[str, Mount]]:
        return ((name, mount) for name, service in self._services.items() for mount in models.mounts(service))

    def _is_shared(self, *names: str) -> bool:
        self._shared.update(names)
        return any(name in self._share for name in names)

    def _is_shared_path(self, path: Path) -> bool:
        """Only the path itself counts, so that sharing a source tree does not give away the data within
        it."""
        names = [
            name for name in self._share if Path(models.absolute(name, self._directory)).resolve() == path
        ]
        return self._is_shared(*names)

    def _demand_shared(self, name: str, reason: str) -> None:
        if not self._is_shared(name):
            raise ClusterError(
                f"{reason}. A private copy must not reach your things: change that in a second --compose "
                f"file, or allow it with --share {name}"
            )


def _name_of(key: str, declared: dict[str, Any]) -> str:
    """The engine's name of a volume or network, if the file states one."""
    external = declared.get("external")
    return str((external.get("name") if isinstance(external, dict) else None) or declared.get("name") or key)


def _is_local(volume: dict[str, Any]) -> bool:
    return bool(volume.get("driver", "local") == "local")


def _is_elsewhere(volume: dict[str, Any]) -> bool:
    """Whether the data of a volume are outside the engine's storage, such as on an NFS server."""
    options = volume.get("driver_opts") or {}
    return not _is_local(volume) or options.get("device", "tmpfs") != "tmpfs"


def _directory_of(volume: dict[str, Any] | None) -> str:
    """The directory that a volume stands for, if any."""
    options = (volume or {}).get("driver_opts") or {}
    return str(options.get("device", "")) if {"bind", "rbind"} & {*str(options.get("o")).split(",")} else ""


def _is_socket(path: Path) -> bool:
    """Also true of the directory with the engine's socket, which may exist only in its virtual machine."""
    with suppress(OSError):
        return path.suffix == ".sock" or path == Path("/var/run").resolve() or path.is_socket()
    return False


def is_missing(path: Path) -> bool:
    """False also for a path that this user cannot reach, because the engine may be able to."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
