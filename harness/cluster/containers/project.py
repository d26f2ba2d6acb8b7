"""The private copy of a Compose project, which a run starts under a name of its own and removes at its end.

Everything that is removed here has the run's random name in its own name or in a label, so no file is needed
for the clean-up and nothing of the user's can match. The one exception is the layers of a build, which have
neither. They are known from the build's output.
"""

from __future__ import annotations

import csv
import io
import re
import shutil
import socket
import tempfile
from collections.abc import Collection, Mapping
from contextlib import suppress
from errno import EADDRINUSE
from pathlib import Path
from secrets import token_hex
from typing import Final

from stormcellar.harness.cluster.containers.compose import COMPOSE_S, Compose
from stormcellar.harness.cluster.containers.container import PROJECT, Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.helper import Helper
from stormcellar.harness.cluster.containers.isolation import PrivateModel, is_missing
from stormcellar.harness.cluster.containers.model import Model
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow, listed
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


OWN: Final = "stormcellar-"
"""The names of the projects that the harness starts begin with this."""
COPY_MAX_MB: Final = 2048
MEASURE_S: Final = 30.0
COPY: Final = """\
cd /copies && for original in /originals/*; do [ ! -e "$original" ] || cp -a "$original" . || exit; done
for path; do [ -e "$path" ] || mkdir -p "$path" || exit; done
"""
_LAYER: Final = re.compile(r"^ ?-+> ([0-9a-f]{11,64})\s*$|^([0-9a-f]{64})\s*$", re.MULTILINE)
_STEP: Final = re.compile(r"^ ---> Running in ([0-9a-f]{12})", re.MULTILINE)
"""Lines in the output of Docker's classic builder and of Podman. BuildKit makes neither images nor containers
for its steps."""


def new_name() -> str:
    return OWN + token_hex(4)


def is_own(project: str) -> bool:
    """Whether a run has named this project. A user's project may be called `stormcellar-demo`."""
    return bool(re.fullmatch(f"{OWN}[0-9a-f]{{8}}", project))


class PrivateProject:
    """Call `copy_files`, `create` and `start` in this order. `model` may be changed before `create`.
    `has_data` says whether the project begins with files of the user. All methods raise `ClusterError`."""

    def __init__(self, compose: Compose, private: PrivateModel, log: Path) -> None:
        self.model = private.model
        self.notes = private.notes
        self.has_data = False
        self._private = private
        self._compose = compose
        self._engine = compose.engine
        self._name = compose.name
        self._log = log

    @classmethod
    async def plan(
        cls, compose: Compose, model: Model, share: Collection[str], is_remote: bool, log: Path
    ) -> PrivateProject:
        """Decides what the copy is like, without making anything."""
        taken = {port for container in await compose.engine.running() for _, port in container.ports}

        def is_free(port: int) -> bool:
            return port not in taken and (is_remote or _can_bind(port))

        return cls(compose, PrivateModel(model, compose.name, compose.directory, share, is_free), log)

    async def create(self) -> list[Container]:
        """Builds the images, and makes the containers without starting them."""
        folder = _folder(self._name)
        folder.mkdir(mode=0o700)  # not in the run directory, which people publish: the model has passwords
        self._compose = self._compose.for_model(self.model, folder / "compose.json")
        if any("build" in service for service in self.model["services"].values()):
            await self._build(folder)
        # Podman 4 cannot start chains of containers that require each other. Compose still keeps the order.
        await self._up("--no-start", *["--no-deps"] * self._compose.is_podmans)
        return await self._engine.containers(f"{PROJECT}={self._name}")

    async def start(self) -> None:
        """Starts the containers in the order of their dependencies."""
        await self._up("--detach", "--no-recreate")

    async def _up(self, *words: str) -> None:
        try:
            await self._compose.run("up", "--no-build", *words, log=self._log)
        except ClusterError as error:
            if not re.search("overlaps|subnet .* already used", self._log.read_text(errors="replace")):
                raise
            raise ClusterError(
                "the project has a fixed subnet that another network uses already: remove that network with "
                f"`compose down`, or start the project and test it with --project running ({error})"
            ) from None

    async def _build(self, folder: Path) -> None:
        (folder / "images").write_text(await self._engine.run("images", "--all", "--quiet", "--no-trunc"))
        try:
            await self._compose.run("build", log=folder / "build.log")
        finally:
            with self._log.open("ab") as log, suppress(FileNotFoundError):
                log.write((folder / "build.log").read_bytes())

    async def copy_files(self) -> None:
        """Copies the originals into a volume. A helper does it, because the files of a database usually
        belong to another user, and must keep their owner."""
        private, volume = self._private, f"{self._name}-copies"
        if not private.originals:
            return
        await self._engine.run("volume", "create", "--label", f"{PROJECT}={self._name}", volume)
        folder = await self._engine.run("volume", "inspect", "--format", "{{.Mountpoint}}", volume)
        present = {number: path for number, path in enumerate(private.originals) if not is_missing(path)}
        options = ["--volume", f"{volume}:/copies"]
        for number, path in present.items():
            options += [
                "--mount",
                _csv("type=bind", f"source={path}", f"target=/originals/{number}", "readonly"),
            ]
        helper = await Helper.start(self._engine, self._name, *options)
        await _check_size(helper, present)
        await helper.run(
            "sh", "-c", COPY, "sh", *private.use_copies(folder.strip()), limit_s=COMPOSE_S, log=self._log
        )
        await helper.remove()
        self.has_data = bool(present)
        if present:
            self.notes.append(f"the run works on a copy of {listed(map(str, present.values()))}")
        if absent := [str(path) for path in private.originals if path not in present.values()]:
            self.notes.append(
                f"the run has an empty directory in place of {listed(absent)}, which is missing"
            )


async def _check_size(helper: Helper, originals: dict[int, Path]) -> None:
    total_mb = 0.0
    for number, path in originals.items():
        try:
            size_mb = (
                int((await helper.run("du", "-sk", f"/originals/{number}", limit_s=MEASURE_S)).split()[0])
                / 1024
            )
        except TooSlow:
            size = f"its files could not be counted within {MEASURE_S:g} s"
        else:
            if (total_mb := total_mb + size_mb) <= COPY_MAX_MB:
                continue
            size = f"it has {size_mb:,.0f} MB, and a run copies at most {COPY_MAX_MB:,} MB in all"
        raise ClusterError(
            f"{path} is mounted writable, so the run needs a copy of it, but {size}. Mount it read-only or "
            f"replace it by a volume in a second --compose file, or let the run change it with --share {path}"
        )


async def remove(engine: Engine, project: str) -> None:
    """Removes the containers, volumes, networks and images of a private copy. Raises `ClusterError`."""
    assert is_own(project)
    listing = ("ps", "--all", "--quiet", "--filter", f"label={PROJECT}={project}")
    if ids := (await engine.run(*listing)).split():
        await engine.attempt("kill", *ids)  # Podman would wait for each to stop
    while ids:  # Podman removes a container only after those that depend on it
        await engine.attempt("rm", "--force", "--volumes", *ids)
        if (left := (await engine.run(*listing)).split()) == ids:
            await engine.run("rm", "--force", "--volumes", *ids)
            break
        ids = left
    for kind in ("volume", "network"):
        label = f"label={PROJECT}={project}"
        if names := (await engine.run(kind, "ls", "--quiet", "--filter", label)).split():
            await engine.run(kind, "rm", *names)
    # By name and without force: an id may have the user's tags too, and force would remove their containers.
    tags = (await engine.run("images", "--format", "{{.Repository}}:{{.Tag}}")).split()
    if own := [tag for tag in tags if re.match(rf"(localhost/|docker\.io/library/)?{project}[-_]", tag)]:
        await engine.run("rmi", "--no-prune", *sorted(set(own)))
    await _remove_layers(engine, _folder(project))
    shutil.rmtree(_folder(project), ignore_errors=True)


async def _remove_layers(engine: Engine, folder: Path) -> None:
    """Removes what the build has made besides its named images, even if it was interrupted. The engine
    refuses to remove a layer on which the user has built something in the meantime."""
    try:
        output, before = (folder / "build.log").read_text(errors="replace"), (folder / "images").read_text()
    except OSError:
        return
    if steps := _STEP.findall(output):
        await engine.attempt("rm", "--force", *steps)
    listing = await engine.run("images", "--all", "--no-trunc", "--format", "{{.ID}} {{.Repository}}")
    rows = [line.removeprefix("sha256:").split() for line in listing.splitlines()]
    parents = {}
    for id in [id for id, name in rows if name == "<none>" and id not in before]:
        with suppress(ClusterError):  # it belongs to another build, which has just removed it
            parent = await engine.run("image", "inspect", "--format", "{{.Parent}}", id)
            parents[id] = parent.strip().removeprefix("sha256:")
    if layers := own_layers(output, parents):
        await engine.attempt("rmi", "--no-prune", *layers)


def own_layers(output: str, parents: Mapping[str, str]) -> list[str]:
    """The layers that a build has made, children first. `parents` has all images without a tag that are new
    since it began. An interrupted build may not have printed its last layer, but that is a child of the one
    before."""
    printed = tuple([short or whole for short, whole in _LAYER.findall(output)])

    def line_of(id: str) -> list[str]:
        return [id, *line_of(parents[id])] if id in parents else []

    own = [id for id in parents if any(ancestor.startswith(printed) for ancestor in line_of(id))]
    return sorted(own, key=lambda id: -len(line_of(id)))


def _folder(project: str) -> Path:
    return Path(tempfile.gettempdir(), project)


def _can_bind(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", port))
        except OSError as error:
            return error.errno != EADDRINUSE
    return True


def _csv(*fields: str) -> str:
    """The notation of `--mount`, in which a path may contain commas."""
    text = io.StringIO()
    csv.writer(text, lineterminator="").writerow(fields)
    return text.getvalue()
