"""The model of a Compose project: its files, merged and interpolated, as `compose config` prints them.

It stays a tree of dictionaries, because it is handed back to Compose with every field that we do not know.
The programs print mounts and ports in different notations, and the classes here read all of them.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import yaml

Model = dict[str, Any]
Service = dict[str, Any]


class _Loader(yaml.SafeLoader):  # type: ignore[misc]
    """Also reads Compose's tags such as `!override`, and a bare `=`, which is only special in YAML 1.1."""

    def untagged(self, node: Any) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node, deep=True)
        return self.construct_sequence(node, deep=True) if isinstance(node, yaml.SequenceNode) else node.value


for _tag in ("!override", "!reset", "tag:yaml.org,2002:value", "tag:yaml.org,2002:timestamp"):
    _Loader.add_constructor(_tag, _Loader.untagged)


def read_yaml(text: str | bytes) -> Model:
    """Raises ValueError."""
    try:
        found = yaml.load(text, _Loader)
    except yaml.YAMLError as error:
        raise ValueError(" ".join(str(error).split())) from None
    if not isinstance(found, dict):
        raise ValueError("it is not a mapping")
    return found


class Mount(NamedTuple):
    """An item of a service's `volumes`. `kind` is `bind`, `volume` or `tmpfs`. `source` is empty for an
    anonymous volume. A mount that relabels its files for SELinux counts as writable."""

    kind: str
    source: str
    target: str
    is_writable: bool

    @classmethod
    def of(cls, item: str | Mapping[str, Any]) -> Mount:
        if not isinstance(item, str):
            is_writable = not item.get("read_only") or "selinux" in (item.get("bind") or {})
            return cls(item.get("type", "volume"), item.get("source") or "", item["target"], is_writable)
        source, target, mode = [*item.split(":"), "", ""][:3]
        if not target.startswith("/"):
            return cls("volume", "", source, True)
        options = mode.lower().split(",")
        kind = "bind" if source.startswith(("/", ".", "~")) else "volume"
        return cls(kind, source, target, "ro" not in options or "z" in options)


def with_source(item: str | Mapping[str, Any], source: str) -> str | dict[str, Any]:
    return f"{source}:{item.partition(':')[2]}" if isinstance(item, str) else {**item, "source": source}


def mounts(service: Service) -> list[Mount]:
    return [Mount.of(item) for item in service.get("volumes") or ()]


def fixed_ports(item: int | str | Mapping[str, Any]) -> range:
    """The ports of the machine that an item of a service's `ports` asks for."""
    text = item.get("published") or "" if isinstance(item, Mapping) else ["", *str(item).rsplit(":", 2)][-2]
    low, _, high = str(text).partition("-")
    return range(int(low), int(high or low) + 1) if low.isdigit() and int(low) else range(0)


def with_any_port(item: str | Mapping[str, Any]) -> str | dict[str, Any]:
    """The same item of `ports`, for which the engine chooses the machine's port."""
    if not isinstance(item, str):
        return {key: value for key, value in item.items() if key != "published"}
    *address, _, target = item.rsplit(":", 2)
    return f"{address[0]}::{target}" if address else target


def as_mapping(items: Mapping[str, Any] | Iterable[str] | None) -> dict[str, Any]:
    """A field such as `environment`, `labels` or `networks`, which may also be a list."""
    if items is None or isinstance(items, Mapping):
        return dict(items or {})
    return {
        name: value if equals else None for name, equals, value in [item.partition("=") for item in items]
    }


def service_of(name: str, services: Iterable[str]) -> str:
    """The service in a name of `--nodes`, which may be that of a replica, such as `redis.2`."""
    service, _, number = name.rpartition(".")
    return service if number.isdigit() and name not in services else name


def network_owner(model: Model, name: str) -> tuple[str, str]:
    """The service or replica whose network namespace `name` uses, and the `network_mode` of that one."""
    services = model["services"]
    by_reference = {f"service:{key}": key for key in services}
    by_reference |= {
        f"container:{its['container_name']}": key for key, its in services.items() if "container_name" in its
    }
    for _ in services:
        mode = services[service_of(name, services)].get("network_mode", "")
        if mode not in by_reference:
            break
        name = by_reference[mode]
    return name, mode


def absolute(path: str, directory: Path) -> str:
    return os.path.normpath(directory / Path(path).expanduser())


def with_absolute_paths(service: Service, directory: Path) -> Service:
    """The service without paths that depend on the place of its file."""
    found = dict(service)
    if "volumes" in service:
        found["volumes"] = [
            with_source(item, absolute(mount.source, directory)) if mount.kind == "bind" else item
            for item, mount in zip(service["volumes"] or (), mounts(service), strict=True)
        ]
    for key in service.keys() & {"env_file", "label_file"}:
        found[key] = [
            absolute(item, directory)
            if isinstance(item, str)
            else {**item, "path": absolute(item["path"], directory)}
            for item in ([service[key]] if isinstance(service[key], str) else service[key])
        ]
    return found


def extended(base: Mapping[str, Any], service: Mapping[str, Any]) -> Service:
    """Merges a service into the one that it `extends`, by the rules of the Compose specification."""
    found = dict(base)
    for key, value in service.items():
        old = base.get(key)
        if isinstance(old, dict) and isinstance(value, dict):
            found[key] = extended(old, value)
        elif key == "volumes" and old:
            found[key] = list({Mount.of(item).target: item for item in [*old, *value]}.values())
        elif (
            isinstance(old, list) and isinstance(value, list) and key not in ("command", "entrypoint", "test")
        ):
            found[key] = [*old, *[item for item in value if item not in old]]
        else:
            found[key] = value
    return found


def with_dollars(tree: Any, old: str, new: str) -> Any:
    """Escapes or unescapes `$` in all values, because Compose interpolates every file that it reads."""
    if isinstance(tree, dict):
        return {key: with_dollars(value, old, new) for key, value in tree.items()}
    if isinstance(tree, list):
        return [with_dollars(item, old, new) for item in tree]
    return tree.replace(old, new) if isinstance(tree, str) else tree
