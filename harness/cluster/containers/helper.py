"""Helpers: small containers that work for a run beside the user's containers.

One of them is privileged, and is the way into the network namespaces of the others. It needs nothing but the
engine, so it works without root, and where the engine runs in a virtual machine. Its labels say which
containers the run may have changed. Helpers without privileges copy directories and fill volumes.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from stormcellar.harness.cluster.containers.container import Container, seconds
from stormcellar.harness.cluster.containers.engine import LIMIT_S, SHOWN, Engine
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow

ENTER: Final = "STORMCELLAR_ENTER"
"""The environment variable that is `root` if the harness enters the networks itself, as root of the engine's
machine. The helper then has no privileges."""
IMAGE: Final = "localhost/stormcellar-helper:2"
RUN: Final = "stormcellar.run"
NODES: Final = "stormcellar.nodes"
FILE: Final = "stormcellar.file"
"""The labels of a helper: the name of the run, the ids of its nodes' containers if they are the user's, and
the first Compose file."""
PROGRAMS: Final = (
    "sh",
    "nft",
    "nsenter",
    "tc",
    "ip",
    "sleep",
    "stat",
    "dd",
    "rm",
    "cat",
    "cp",
    "du",
    "mkdir",
)
DOCKERFILE: Final = """\
FROM docker.io/library/debian:12-slim
RUN apt-get update && apt-get install --yes --no-install-recommends nftables iproute2
"""
BUILD_S: Final = 600.0
_END: Final = re.compile(r"END (\d+|gone)\n")
PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
BELONGS: Final = """\
belongs() {
    { while read -r line; do case $line in *"$2"*) return 0;; esac; done </proc/$1/cgroup
      while read -r line; do case $line in *"$3"*" /etc/host"*) return 0;; esac; done </proc/$1/mountinfo
    } 2>/dev/null
    return 1
}
"""
"""A shell function that says whether a process belongs to a container, by its control group or its mounts.
The container may have exited since it was inspected, or run on another machine. Its process id could then be
that of any program, and the rules would go into the machine's own network."""


class Helper:
    """`id`: of its container. All methods raise `ClusterError`."""

    def __init__(self, engine: Engine, id: str) -> None:
        self._engine = engine
        self._id = id
        self.running_since_s = time.monotonic()
        self._enters = os.environ.get(ENTER) == "root"

    @classmethod
    async def for_networks(cls, engine: Engine, run: str, labels: Mapping[str, str]) -> Helper:
        """Starts the helper that can `enter`."""
        options = [word for label in labels.items() for word in ("--label", "=".join(label))]
        if (enter := os.environ.get(ENTER)) == "root":
            if os.geteuid() != 0:
                raise ClusterError(f"{ENTER}=root needs root: use sudo, or unset it")
            return await cls.start(engine, run, *options)
        if enter:
            raise ClusterError(f"{ENTER} is {enter!r}; allowed: root")
        await _provide_image(engine)
        try:
            return await cls.start(engine, run, *options, "--privileged", "--pid", "host")
        except TooSlow:
            raise
        except ClusterError as error:
            raise ClusterError(
                "the engine did not start the privileged helper that sets firewall rules. If it refuses "
                f"privileged containers, run as root on its machine with {ENTER}=root, which needs none. "
                f"It said: {str(error).partition(': exit status ')[2].partition(': ')[2] or error}"
            ) from None

    @classmethod
    async def start(cls, engine: Engine, run: str, *options: str) -> Helper:
        """Starts a helper with these options of `docker run`, such as mounts."""
        await _provide_image(engine)
        words = ["--detach", "--network", "none", "--userns", "host", "--stop-timeout", "0"]
        words += ["--security-opt", "label=disable", "--label", f"{RUN}={run}", *options]
        return cls(engine, (await engine.run("run", *words, IMAGE, "sleep", "infinity")).strip())

    async def run(self, *words: str, limit_s: float = LIMIT_S, log: Path | None = None) -> str:
        """Runs a program in the helper. With a `log` it can be interrupted."""
        return await self._engine.call(
            [self._engine.program, "exec", self._id, *words], limit_s=limit_s, log=log
        )

    async def started_s(self) -> float:
        """The time of its start, on the engine's clock."""
        return max([seconds(found.started) for found in await self._engine.inspect([self._id])], default=0)

    async def remove(self) -> None:
        await self._engine.run("rm", "--force", self._id)

    async def enter(self, commands: Sequence[Command]) -> list[str]:
        """The output of each command, run in the network of its container; it is empty if the container no
        longer runs. This takes as long as a single command, because most of the time goes into `exec`."""
        if not commands:
            return []
        script = BELONGS + "".join([command.line() for command in commands])
        words = ["sh"] if self._enters else [self._engine.program, "exec", "--interactive", self._id, "sh"]
        path = {"PATH": f"{os.environ.get('PATH', '')}:{PATH}"}
        *ended, _ = _END.split(await self._engine.call(words, stdin=script, environment=path))
        for output, status in zip(ended[::2], ended[1::2], strict=True):
            if status not in ("0", "gone"):
                raise ClusterError(f"network of a container: {' '.join(output.split())[:SHOWN]}")
        return [
            output if status == "0" else "" for output, status in zip(ended[::2], ended[1::2], strict=True)
        ]


class Command(NamedTuple):
    """`words` and `stdin` contain no text of users."""

    container: Container
    words: str
    stdin: str = ""

    def line(self) -> str:
        """The command for a shell. It holds the namespace open before it checks whose it is, and refuses the
        machine's own one in any case."""
        found = self.container
        owner = found.network_owner if found.network_owner.isalnum() else found.id
        is_there = f"belongs {found.pid} {found.id} {owner}"
        return (
            f"(command exec 9</proc/{found.pid}/ns/net && {is_there} || exit 200\n"
            "! [ /proc/self/fd/9 -ef /proc/1/ns/net ] || exit 200\n"
            f"nsenter --net=/proc/self/fd/9 {self.words} 2>&1 <<'END'\n{self.stdin}\nEND\n"
            f') 2>/dev/null\nstatus=$?; [ $status != 200 ] || status=gone; echo "END $status"\n'
        )


async def _provide_image(engine: Engine) -> None:
    """Makes the image from the programs of this machine if it has them, which needs no registry, and
    otherwise from Debian's image."""
    if (await engine.run("images", "--quiet", IMAGE)).strip():
        return
    paths = [shutil.which(name, path=PATH) for name in PROGRAMS]
    if sys.platform == "linux" and all(paths):
        archive = await trio.to_thread.run_sync(_archive, [Path(path) for path in paths if path])
        await engine.run("import", "-", IMAGE, stdin=archive)
        return
    words = [engine.program, "build", "--tag", IMAGE, "-"]
    with tempfile.NamedTemporaryFile() as log:
        await engine.call(words, stdin=DOCKERFILE, limit_s=BUILD_S, log=Path(log.name))


def _archive(programs: Sequence[Path]) -> bytes:
    """The programs with the libraries that they load, as a file system in a tar file."""
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True).stdout
    libraries = {Path(word) for word in listed.split() if word.startswith("/") and not word.endswith(":")}
    libraries.update(Path("/usr/lib").glob("*/tc/*.dist"))  # distributions of delays
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path in sorted(libraries):
            archive.add(path.resolve(), str(path))
        for path in programs:
            archive.add(path.resolve(), f"/usr/bin/{path.name}")
        for name in ("bin", "sbin"):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, "usr/bin"
            archive.addfile(link)
    return packed.getvalue()
