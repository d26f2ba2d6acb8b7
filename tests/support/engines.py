"""Real container engines for tests.

Docker and Podman each get a storage of their own and a network namespace without a way out, so they touch
neither this machine's firewall nor its containers. `installed` is the machine's own Docker, as on GitHub's
runners. It is used only if STORMCELLAR_TEST_ENGINES names it.
"""

from __future__ import annotations

import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from stormcellar.harness.cluster.containers import helper
from tests.support.command import LIMIT_S, environment, eventually

ENGINES = os.environ.get("STORMCELLAR_TEST_ENGINES", "docker,podman").split(",")
NEEDS = {
    "docker": ("root", "dockerd", "nft", "tc", "nsenter"),
    "podman": ("root", "podman", "nft", "tc", "nsenter", "pip install podman-compose"),
    "installed": ("docker",),
}
IMAGE = "localhost/stormcellar-test"
"""It has no files of its own, so its containers mount the machine's /usr."""
# Root may not raise limits in some containers, and the engines would.
CONTAINERS = """\
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=8192:8192"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
tmp_dir = "{0}/run/libpod"
[network]
network_config_dir = "{0}/networks"
"""
STORAGE = '[storage]\ndriver = "vfs"\ngraphroot = "{0}/storage"\nrunroot = "{0}/run"\n'
HIDDEN = ("/run/containers", "/run/netns", "/run/docker", "/run/containerd", "/etc/docker", "/opt/containerd")
"""The directories in which the engines would find another installation, or leave something behind."""


class Engine:
    """`program` is `docker` or `podman`, and `compose` are the words of its program for Compose files."""

    def __init__(self, program: str, enter: tuple[str, ...] = (), **variables: str) -> None:
        self.program = program
        self.compose: tuple[str, ...] = ("podman-compose", "--in-pod", "false")
        self._enter = enter
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin:/sbin"
        self.environment = environment(STORMCELLAR_ENGINE=program, PATH=path, **variables)
        if program == "docker":
            has_plugin = self.done("docker", "compose", "version").returncode == 0
            self.compose = ("docker", "compose") if has_plugin else ("docker-compose",)

    def start(self, *words: str, cwd: Path | None = None, **variables: str) -> subprocess.Popen[str]:
        """Starts a program in the engine's network, in a process group of its own."""
        return subprocess.Popen(
            [*self._enter, "env", f"--chdir={cwd or '/'}", *words],
            env={**self.environment, **variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def done(
        self, *words: str, cwd: Path | None = None, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        process = self.start(*words, cwd=cwd, **variables)
        try:
            output, errors = process.communicate(timeout=LIMIT_S)
        finally:
            process.kill()
        return subprocess.CompletedProcess(words, process.returncode, output, errors)

    def run(self, *words: str, cwd: Path | None = None, **variables: str) -> str:
        """The output of a program that must succeed."""
        done = self.done(*words, cwd=cwd, **variables)
        assert done.returncode == 0, f"{words}: exit status {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def __call__(self, *words: str) -> str:
        return self.run(self.program, *words)

    def inventory(self) -> dict[str, set[str]]:
        """All that the engine has, except the helper's image, which stays for the next run. A container is
        listed with its state and the time of its last start."""
        external = ("--external",) * (self.program == "podman")  # the containers of a build
        ids = self("ps", "--all", "--quiet", "--no-trunc", *external).split()
        shape = "{{.Id}} {{.Name}} {{.State.Status}} {{.State.StartedAt}}"
        states = self.done(self.program, "inspect", "--type", "container", "--format", shape, *ids).stdout
        images = self("images", "--all", "--no-trunc", "--format", "{{.Repository}}:{{.Tag}} {{.ID}}")
        return {
            "containers": set(ids),
            "states": set(states.splitlines()),
            "images": {line for line in images.splitlines() if not line.startswith(helper.IMAGE)},
            "volumes": set(self("volume", "ls", "--quiet").split()),
            "networks": set(self("network", "ls", "--format", "{{.Name}}").split()),
        }

    def remove_all_but(self, kept: dict[str, set[str]]) -> None:
        """Removes what a test has added since an `inventory`."""
        new = {kind: sorted(found - kept[kind]) for kind, found in self.inventory().items()}
        images = [line.split()[line.startswith("<none>")] for line in new["images"]]
        steps = [
            ("kill", new["containers"]),
            *[("rm --force --volumes", new["containers"])] * 2,  # Podman needs dependents to go first
            ("volume rm", new["volumes"]),
            ("network rm", new["networks"]),
            ("rmi --force", images),
        ]
        for command, names in steps:
            if names:
                self.done(self.program, *command.split(), *names)


@contextmanager
def engine(name: str) -> Iterator[Engine]:
    """An engine with `IMAGE`. All that it has gained is removed at the end."""
    with ExitStack() as stack:
        directory = Path(tempfile.mkdtemp(prefix="engine-"))  # a short path, because it contains sockets
        directory.chmod(0o755)
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        if name == "installed":
            made = Engine("docker")
        else:
            enter = stack.enter_context(_namespaces())
            made = (
                stack.enter_context(_docker(directory, enter))
                if name == "docker"
                else _podman(directory, enter)
            )
        stack.callback(made.remove_all_but, made.inventory())
        (directory / "image.tar").write_bytes(_without_files())
        made("import", str(directory / "image.tar"), IMAGE)
        if name == "docker" and made.done("docker", *_PRIVILEGED).returncode:
            made.environment[helper.ENTER] = "root"  # this machine is a container that lacks a capability
        yield made


_PRIVILEGED = ("run", "--rm", "--privileged", "--network", "none", "--volume", "/usr:/usr:ro", IMAGE, "true")


@contextmanager
def _namespaces() -> Iterator[tuple[str, ...]]:
    """The words that run a program in new network and mount namespaces."""
    hold = [f"mkdir -p {path}; mount -t tmpfs none {path}" for path in HIDDEN]
    hold += ["ip link set lo up", "echo", "exec cat"]
    words = ["unshare", "--net", "--mount", "sh", "-ec", "; ".join(hold)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        assert holder.stdout.readline()
        yield ("nsenter", "--target", str(holder.pid), "--net", "--mount")


def _podman(directory: Path, enter: tuple[str, ...]) -> Engine:
    (directory / "containers.conf").write_text(CONTAINERS.format(directory))
    (directory / "storage.conf").write_text(STORAGE.format(directory))
    return Engine(
        "podman",
        enter,
        CONTAINERS_CONF=str(directory / "containers.conf"),
        CONTAINERS_STORAGE_CONF=str(directory / "storage.conf"),
        STORMCELLAR_COMPOSE="podman-compose",
    )


@contextmanager
def _docker(directory: Path, enter: tuple[str, ...]) -> Iterator[Engine]:
    host = f"unix://{directory}/docker.sock"
    settings = {
        "data-root": f"{directory}/data",
        "exec-root": f"{directory}/run",
        "pidfile": f"{directory}/docker.pid",
        "hosts": [host],
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "cgroup-parent": f"/{directory.name}",
        "dns": ["127.0.0.1"],
        "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 4096, "Hard": 4096}},
    }
    (directory / "daemon.json").write_text(json.dumps(settings))
    # The classic builder is the one whose cache hands out the user's own images again.
    made = Engine("docker", enter, DOCKER_HOST=host, DOCKER_CONFIG=f"{directory}/client", DOCKER_BUILDKIT="0")
    words = [*enter, "setpriv", "--pdeathsig", "TERM", "dockerd", "--config-file", f"{directory}/daemon.json"]
    log = directory / "dockerd.log"
    with log.open("wb") as output:
        daemon = subprocess.Popen(words, env=made.environment, stdout=output, stderr=output)
    try:
        eventually(lambda: daemon.poll() is not None or not made.done("docker", "ps").returncode, every_s=0.2)
        assert daemon.poll() is None, log.read_text()
        yield made
    finally:
        daemon.terminate()
        daemon.wait()
        for pattern in (f"{directory.name}", f"*/{directory.name}"):
            for group in Path("/sys/fs/cgroup").glob(pattern):
                with suppress(OSError):
                    group.rmdir()


def _without_files() -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name in (".", "usr", "tmp", "data", "proc", "sys", "dev", "etc", "run"):
            folder = tarfile.TarInfo(name)
            folder.type, folder.mode = tarfile.DIRTYPE, 0o1777 if name in ("tmp", "data") else 0o755
            archive.addfile(folder)
        users = b"root:x:0:0::/:/bin/sh\napp:x:999:999::/data:/bin/sh\n"
        passwd = tarfile.TarInfo("etc/passwd")
        passwd.size = len(users)
        archive.addfile(passwd, io.BytesIO(users))
        for name in ("bin", "sbin", "lib", "lib64"):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            archive.addfile(link)
    return packed.getvalue()
