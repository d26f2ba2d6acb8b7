"""A project that the user has started: how it is found, and whether it still matches its files."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from stormcellar.harness.cluster.containers import model as models
from stormcellar.harness.cluster.containers.compose import Compose
from stormcellar.harness.cluster.containers.container import FILES, Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.model import Service
from stormcellar.harness.cluster.containers.options import read_env_file
from stormcellar.harness.cluster.containers.project import is_own
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed


async def of_file(engine: Engine, file: Path) -> list[Container]:
    """The containers of all projects that were made from this file. Raises `ClusterError`."""
    path = file.resolve()  # noqa: ASYNC240 -- reads no file
    return [found for found in await engine.containers(FILES) if path in found.files]


async def running_project(engine: Engine, file: Path) -> list[Container]:
    """The containers of the user's project, or none if none of them runs. Those of `compose run` are left
    out, because they are no replicas of their service. Raises `ClusterError`."""
    found = [one for one in await of_file(engine, file) if not is_own(one.project) and not one.is_one_off]
    names = sorted({container.project for container in found if container.pid})
    if len(names) > 1:
        remedy = "stop all but one, or test a copy with --project private"
        raise ClusterError(f"several projects run from {file}: {listed(names)}; {remedy}")
    return [container for container in found if container.project in names]


async def check_unchanged(compose: Compose, containers: Sequence[Container]) -> None:
    """Raises `ClusterError` if the running containers are not what the files describe now, because the
    verdict would then be about another configuration than the user thinks."""
    model = await compose.model()
    running = [one for one in containers if one.pid and one.service in model["services"]]
    found = dict.fromkeys(await compose.changed(model, running), "its settings")
    for container in running:
        service = model["services"][container.service]
        parts = [*differences(service, container)]
        if await _has_newer_image(compose, service, container):
            parts.append("its image")
        if parts:
            found[container.service] = listed(parts)
    if found:
        now, then = ([file.name for file in files] for files in (compose.files, containers[0].files))
        where = "; ".join([f"{name} in {parts}" for name, parts in sorted(found.items())])
        origin = f" It was started from {listed(then)}." if now != then else ""
        raise ClusterError(
            f"your running project {compose.name} differs from {listed(now)}: {where}.{origin} Bring it up "
            "to date with `compose up`, or test a copy with --project private"
        )


def differences(service: Service, container: Container) -> Iterator[str]:
    """The variables and the command, if they differ. Values are not shown, because they may be passwords."""
    wanted: dict[str, object] = {}
    for item in service.get("env_file") or ():  # only podman-compose leaves these unread
        wanted |= read_env_file(Path(item if isinstance(item, str) else item["path"]))
    wanted = {name: value for name, value in wanted.items() if not re.search(r"""[$\\"'\s]""", str(value))}
    for name, value in (wanted | models.as_mapping(service.get("environment"))).items():
        if type(value) in (str, int) and container.environment.get(name) != str(value):
            yield f"the variable {name}"
    command = service.get("command")
    if command and isinstance(command, list) and tuple(map(str, command)) != container.command:
        yield "its command"


async def _has_newer_image(compose: Compose, service: Service, container: Container) -> bool:
    names = (
        [service["image"]] if "image" in service else [f"{compose.name}{s}{container.service}" for s in "-_"]
    )
    ids = set()
    for name in names:
        with suppress(ClusterError):
            id = await compose.engine.run("image", "inspect", "--format", "{{.Id}}", name)
            ids.add(id.strip().removeprefix("sha256:"))
    return bool(ids) and container.image.removeprefix("sha256:") not in ids
