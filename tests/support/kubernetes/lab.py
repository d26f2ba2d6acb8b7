"""A real Kubernetes with three nodes, which cannot change this machine.

It runs in a user namespace whose root has no rights outside. The price is that pods have no cgroups, and
therefore no limits. Its network has no way out, so all labs have the same addresses and can run side by
side. Only what runs in the lab's *hub* reaches the API server, and nothing outside reaches a pod. The
kubelets ask for no credentials, so never give the lab a route. It ends with the process that has made it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.command import LIMIT_S, environment
from tests.support.kubernetes.images import build, files_of, image_name
from tests.support.requirements import KUBERNETES_TOOLS, PATH

NEEDS = pytest.mark.needs("root", "kubernetes", "etcd", "runc", "ip", "iptables", "nft", "openssl")
CONTEXT = "lab"
NODES = ("node1", "node2", "node3")
FIRST_UID = 1_000_000
"""The lab's root, as this machine sees it."""
KUBECTL = '#!/bin/sh\nexec nsenter --net=/proc/{pid}/ns/net {tools}/bin/kubectl "$@"\n'


@dataclass(frozen=True)
class Lab:
    """`directory` has the logs of Kubernetes itself, and `pid` is the lab's first process."""

    directory: Path
    pid: int
    _loaded: set[str] = field(default_factory=set)

    @property
    def variables(self) -> dict[str, str]:
        """The environment in which `kubectl` is the lab's administrator."""
        return {
            "PATH": f"{self.directory}/bin:{os.environ['PATH']}",
            "KUBECONFIG": str(self.directory / "admin.conf"),
            "KUBECACHEDIR": str(self.directory / "own-cache"),
        }

    def in_hub(self, *argv: str) -> list[str]:
        """The command line that runs `argv` in the hub, with the `variables`. The program keeps the id of the
        process that you start."""
        settings = [f"{name}={value}" for name, value in self.variables.items()]
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net", "env", *settings, *argv]

    def kubectl(self, *words: str, stdin: str = "", check: bool = True) -> str:
        return _output(self.in_hub("kubectl", *words), stdin.encode(), check)

    def on_node(self, node: str, *argv: str, stdin: bytes = b"", check: bool = True) -> str:
        """Runs a program as the node's root. It needs neither the API server nor a network."""
        pid = (self.directory / node / "pid").read_text().strip()
        lab = ["nsenter", f"--target={self.pid}", "--user", "--mount", "--pid"]
        inner = ["nsenter", f"--target={pid}", "--net", "--mount", "--pid", "--uts"]
        return _output([*lab, *inner, "env", f"PATH={KUBERNETES_TOOLS}/bin:{PATH}", *argv], stdin, check)

    def load(self, name: str) -> str:
        """Gives all nodes an image of `images.py`, and returns its full name."""
        if name not in self._loaded:
            self.load_archive(build(image_name(name), files_of(name)))
            self._loaded.add(name)
        return image_name(name)

    def load_archive(self, archive: bytes) -> None:
        words = ("ctr", "--namespace", "k8s.io", "images", "import", "-")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: self.on_node(node, *words, stdin=archive), NODES))

    def harness(
        self, cwd: Path, *words: str, timeout_s: float = LIMIT_S, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Runs `harness` in the hub. The `variables` override those of the lab."""
        settings = [f"{name}={value}" for name, value in variables.items()]
        return subprocess.run(
            self.in_hub(*settings, sys.executable, "-m", "harness", *words),
            cwd=cwd,
            env=environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Sets the `variables` in this process. Its `kubectl` then enters the hub by itself."""
        with pytest.MonkeyPatch.context() as patch:
            for name, value in self.variables.items():
                patch.setenv(name, value)
            yield


def _output(argv: list[str], stdin: bytes, check: bool) -> str:
    done = subprocess.run(argv, input=stdin, capture_output=True, timeout=LIMIT_S + 30, check=False)
    assert not (check and done.returncode), f"{argv}\n{done.stdout.decode()}{done.stderr.decode()}"
    return done.stdout.decode().strip()


@contextmanager
def kubernetes() -> Iterator[Lab]:
    """Starts a lab. Its folder is not below pytest's, because the lab's root could not enter that."""
    directory = Path(tempfile.mkdtemp(prefix="stormcellar-lab-", dir="/var/tmp"))
    script = shutil.copy(Path(__file__).with_name("boot.sh"), directory)
    (directory / "pause.tar").write_bytes(build(image_name("pause"), files_of("pause")))
    for path in (directory, script, directory / "pause.tar"):
        os.chown(path, FIRST_UID, FIRST_UID)
    directory.chmod(0o711)  # the users of pods must reach their volumes
    settings = {"LAB": directory, "TOOLS": KUBERNETES_TOOLS, "NODES": len(NODES), "FIRST_UID": FIRST_UID}
    with tempfile.TemporaryFile() as log:
        keeper = subprocess.Popen(
            ["/bin/bash", script, "keep"],
            cwd="/",
            env={name: str(value) for name, value in settings.items()},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        )
        try:
            assert keeper.stdout
            assert keeper.stdout.readline() == b"ready\n", os.pread(log.fileno(), 100_000, 0).decode()
            pid, kubectl = int((directory / "pid").read_text()), directory / "bin/kubectl"
            kubectl.parent.mkdir()
            kubectl.write_text(KUBECTL.format(pid=pid, tools=KUBERNETES_TOOLS))
            kubectl.chmod(0o755)
            yield Lab(directory, pid)
        finally:
            keeper.communicate(timeout=LIMIT_S)
