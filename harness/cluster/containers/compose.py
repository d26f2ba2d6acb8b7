"""The program that reads Compose files: Docker Compose or podman-compose."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import tempfile
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.cluster.containers import model as models
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.engine import LIMIT_S, Engine
from stormcellar.harness.cluster.containers.model import Model, Service
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed

COMPOSE: Final = "STORMCELLAR_COMPOSE"
"""The environment variable with the program to use, such as `podman-compose`."""
COMPOSE_S: Final = 600.0
"""The time limit of a command that may build or download images."""
EXTENDS_MAX: Final = 20


@dataclass(frozen=True, slots=True)
class Compose:
    """The program, and the project on which it works. `version` is what the program prints as its version.
    `directory` is the place of `.env`. All methods raise `ClusterError`."""

    engine: Engine
    words: tuple[str, ...]
    version: str
    files: tuple[Path, ...]
    directory: Path
    profiles: tuple[str, ...] = ()
    name: str = ""

    @classmethod
    async def find(cls, engine: Engine, files: Sequence[Path], profiles: Sequence[str]) -> Compose:
        usual = ((engine.program, "compose"), (f"{engine.program}-compose",), ("docker-compose",))
        chosen = tuple(shlex.split(os.environ.get(COMPOSE, "")))
        for words in (chosen,) if chosen else usual:
            try:
                version = await engine.call([*words, "version"])
            except ClusterError:
                if chosen:
                    raise
            else:
                return cls(engine, words, version, tuple(files), files[0].parent, tuple(profiles))
        tried = listed(map(" ".join, usual))
        raise ClusterError(
            f"no program for Compose files is installed, of {tried}; {COMPOSE} can name another"
        )

    @property
    def is_podmans(self) -> bool:
        return "podman-compose" in self.version

    async def run(self, *words: str, log: Path | None = None) -> str:
        options = ["--project-name", self.name]
        options += [] if self.is_podmans else ["--project-directory", str(self.directory)]
        first = _with_single_includes(self.files[0]) if self.is_podmans else ""
        files = ["-", *self.files[1:]] if first else self.files
        options += [word for file in files for word in ("--file", str(file))]
        # The pods of podman-compose have no labels, so they could not be found again.
        environment = {"COMPOSE_PROFILES": ",".join(self.profiles), "PODMAN_COMPOSE_IN_POD": "false"}
        command, limit_s = [*self.words, *options, *words], COMPOSE_S if log else LIMIT_S
        try:
            return await self.engine.call(
                command, stdin=first, limit_s=limit_s, cwd=self.directory, environment=environment, log=log
            )
        except ClusterError as error:  # the options would crowd out the reason
            reason = re.search(r": (exit status \d+: .*|still running after .*)", str(error))
            raise type(error)(
                f"{shlex.join([*self.words, *words])}: {reason[1] if reason else error}"
            ) from None

    def for_model(self, model: Model, file: Path) -> Compose:
        """Writes a model into a file, and returns the same program for that file."""
        text = json.dumps(models.with_dollars(model, "$", "$$"), ensure_ascii=False, indent=1)
        file.write_text(text, encoding="utf-8")  # JSON is YAML, too
        return replace(self, files=(file,), profiles=())

    def with_profiles_of(self, nodes: Iterable[str]) -> Compose:
        """Enables a profile of each of these services if it needs one, as naming a service does in
        Compose."""
        declared: dict[str, list[str]] = {}
        for file in self.files:
            with suppress(OSError, ValueError, AttributeError, KeyError):  # `model` reports broken files
                services = models.read_yaml(file.read_bytes())["services"].items()
                declared |= {name: its["profiles"] for name, its in services if its and its.get("profiles")}
        enabled = list(self.profiles)
        for node in nodes:
            profiles = declared.get(models.service_of(node, declared), [])
            enabled += [] if _is_enabled(profiles, enabled) else profiles[:1]
        return replace(self, profiles=tuple(enabled))

    async def model(self) -> Model:
        """The enabled services and all else in the files, with absolute paths and without escapes."""
        found = await self._printed()
        services = {
            name: models.with_absolute_paths(service, self.directory)
            for name, service in (await self._without_extends(found.get("services") or {})).items()
            if _is_enabled(service.get("profiles"), self.profiles)
        }
        for source in [*(found.get("secrets") or {}).values(), *(found.get("configs") or {}).values()]:
            if source and "file" in source:
                source["file"] = models.absolute(source["file"], self.directory)
        return {**found, "services": services}

    async def changed(self, model: Model, containers: Collection[Container]) -> set[str]:
        """The services whose containers have another hash of their configuration than the files give now.

        The hash depends on the program's version, and on the ids of other containers that a service refers
        to. Nothing can be concluded from it in those cases."""
        prefix = "io.podman.compose" if self.is_podmans else "com.docker.compose"
        versions = re.findall(r"\d+\.\d+\.\d+", self.version)
        recorded = {
            (container.service, container.labels.get(f"{prefix}.config-hash", ""))
            for container in containers
            if container.labels.get(f"{prefix}.version", "").removeprefix("v") in versions
            and container.service in model["services"]
            and (self.is_podmans or not _refers_to_containers(model["services"][container.service]))
        }
        if recorded and self.is_podmans:
            printed = (await self._printed())["services"]
            plain = {name: _hash(its) for name, its in printed.items() if _is_hashed_as_printed(its)}
            return {name for name, hash in recorded if plain.get(name, hash) != hash}
        if recorded := recorded and recorded - await self._hashes():
            with tempfile.TemporaryDirectory() as folder:  # some versions overlook `env_file` in this command
                recorded -= await self.for_model(_without_profiles(model), Path(folder, "c.json"))._hashes()
        return {name for name, _ in recorded}

    async def _hashes(self) -> set[tuple[str, str]]:
        return {line.partition(" ")[::2] for line in (await self.run("config", "--hash", "*")).splitlines()}

    async def _printed(self) -> Model:
        try:
            found = models.read_yaml(await self.run("config"))
        except ValueError as error:
            raise ClusterError(
                f"the output of {shlex.join(self.words)} config cannot be read: {error}"
            ) from None
        unescaped: Model = found if self.is_podmans else models.with_dollars(found, "$$", "$")
        return unescaped

    async def _without_extends(self, services: dict[str, Service]) -> dict[str, Service]:
        """Resolves `extends`, which podman-compose prints as it is."""

        async def resolve(service: Service, siblings: dict[str, Service], depth: int) -> Service:
            if not (parent := service.get("extends")):
                return service
            if "file" in parent:
                siblings = await self._bases(Path(parent["file"]))
            if parent["service"] not in siblings or depth > EXTENDS_MAX:
                raise ClusterError(f"the service {parent['service']}, which another extends, cannot be found")
            base = await resolve(siblings[parent["service"]], siblings, depth + 1)
            return models.extended(base, {key: service[key] for key in service.keys() - {"extends"}})

        return {name: await resolve(service, services, 0) for name, service in services.items()}

    async def _bases(self, file: Path) -> dict[str, Service]:
        """The services in a file that others extend."""
        printed = await replace(self, files=(file,))._printed()
        return {
            name: models.with_absolute_paths(its, file.parent) for name, its in printed["services"].items()
        }


def _with_single_includes(file: Path) -> str:
    """podman-compose crashes on `include: [{path: [a, b]}]`, but it merges `a` and `b` in the same way if
    they are included one by one. Returns the file in that form, or "" if it needs no change."""
    with suppress(OSError, ValueError):  # Compose reports a broken file
        found = models.read_yaml(file.read_bytes())
        paths = [item.get("path") if isinstance(item, dict) else item for item in found.get("include") or ()]
        if any(isinstance(path, list) for path in paths):
            single = [one for path in paths for one in (path if isinstance(path, list) else [path])]
            return json.dumps({**found, "include": single}, ensure_ascii=False)
    return ""


def _is_enabled(profiles: Collection[str] | None, enabled: Collection[str]) -> bool:
    return not profiles or "*" in enabled or not set(profiles).isdisjoint(enabled)


def _without_profiles(model: Model) -> Model:
    return {**model, "services": {name: {**its, "profiles": []} for name, its in model["services"].items()}}


def _refers_to_containers(service: Service) -> bool:
    modes = [str(service.get(key)) for key in ("network_mode", "ipc", "pid")]
    return bool(service.get("volumes_from") or service.get("links")) or any(
        "service:" in mode for mode in modes
    )


def _is_hashed_as_printed(service: Service) -> bool:
    return "extends" not in service and "additional_contexts" not in service.get("build", {})


def _hash(service: dict[str, Any]) -> str:
    """The hash that podman-compose gives a service. It has no command that prints it."""

    def public(tree: dict[str, Any]) -> dict[str, Any]:
        kept = {key: value for key, value in tree.items() if isinstance(key, str) and not key.startswith("_")}
        return {key: public(value) if isinstance(value, dict) else value for key, value in kept.items()}

    return hashlib.sha256(json.dumps(public(service), sort_keys=True).encode()).hexdigest()
