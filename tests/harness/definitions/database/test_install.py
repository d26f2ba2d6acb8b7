from __future__ import annotations

import ast
import importlib.metadata
import io
import os
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

import stormcellar.store
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database import install as installing
from stormcellar.harness.definitions.database.fingerprint import fingerprint
from stormcellar.harness.definitions.database.install import bundle_of, install, requirements
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.shell import Completed
from stormcellar.systems.store import PACKAGE

TOP = Path(stormcellar.store.__file__).parent


def imported(tree: ast.AST) -> set[str]:
    """The top-level names that a module imports."""
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found |= {alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found.add(node.module.partition(".")[0])
    return found


@pytest.mark.slow
def test_store_needs_match_its_imports() -> None:
    names = set().union(*(imported(ast.parse(path.read_text())) for path in TOP.rglob("*.py")))
    foreign = names - sys.stdlib_module_names - {"stormcellar", "opentelemetry"}  # an extra
    modules = importlib.metadata.packages_distributions()
    assert {name for module in foreign for name in modules[module]} == {
        importlib.metadata.distribution(name).name for name in PACKAGE.needs
    }


@pytest.mark.real
def test_fingerprint_of_paths_and_contents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It does not depend on the package's location, or on compiled files."""
    script = installing._SCRIPT

    def of_copy(name: str) -> str:
        words = [sys.executable, "-P", str(script), "stormcellar.store"]
        env = {"PYTHONPATH": str(tmp_path / name)}
        return subprocess.run(words, env=env, capture_output=True, text=True, check=True).stdout.strip()

    ignored = shutil.ignore_patterns("__pycache__", "harness", "checkers", "nemesis", "workloads")
    shutil.copytree(TOP.parent, tmp_path / "a/stormcellar", ignore=ignored)
    assert of_copy("a") == fingerprint("stormcellar.store")
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    with (tmp_path / "b/stormcellar/store/runtime.py").open("a") as file:
        file.write("\n")
    shutil.copytree(tmp_path / "a", tmp_path / "c")
    (tmp_path / "c/stormcellar/store/runtime.py").rename(tmp_path / "c/stormcellar/store/runtimes.py")
    shutil.copytree(tmp_path / "a", tmp_path / "d")
    with (tmp_path / "d/stormcellar/levels.py").open("a") as file:  # a shared module that nodes import
        file.write("\n")
    assert len({of_copy(name) for name in "abcd"}) == 4
    assert fingerprint("no_such_package") == ""


@pytest.mark.slow
def test_bundle_has_package_and_dependencies() -> None:
    with tarfile.open(fileobj=io.BytesIO(bundle_of(PACKAGE))) as tar:
        names = tar.getnames()
        sent = tar.extractfile("stormcellar/store/runtime.py")
        assert sent is not None
        assert sent.read() == (TOP / "runtime.py").read_bytes()
    tops = {name.partition("/")[0] for name in names}
    assert tops >= {"stormcellar", "trio", "msgspec", "outcome", "sortedcontainers", "attr", "idna", "cffi"}
    assert not tops & {"paramiko", "nacl", "pytest", "hypothesis", "bin", ".."}
    assert not any("__pycache__" in name for name in names)


def test_requirements_without_extras() -> None:
    lines = [
        "attrs>=23.2.0",
        'cffi>=1.14; os_name == "nt" and implementation_name != "pypy"',
        'pyyaml; extra == "yaml"',
        "prometheus-client (>=0.20)",
        "some.thing_odd[extra]~=2",
    ]
    assert list(requirements(lines)) == ["attrs", "cffi", "prometheus-client", "some.thing_odd"]


@dataclass
class Elsewhere:
    """A fake `Connection` to a host with a different Python."""

    soabi: str
    host: Host = field(default_factory=lambda: Host("n3", "192.0.2.3"))
    asked: list[list[str]] = field(default_factory=list)

    async def run(self, words: list[str], **how: Any) -> Completed:
        self.asked.append(words)
        if "SOABI" in words[-1]:
            return Completed(0 if self.soabi else 127, f"{self.soabi}\n".encode(), b"")
        return Completed(127, b"", b"not found")


@pytest.mark.parametrize("soabi", ["cpython-38-x86_64-linux-gnu", "cpython-311-aarch64-linux-musl", ""])
def test_host_with_different_python(soabi: str) -> None:
    host = Elsewhere(soabi)
    with pytest.raises(ClusterError) as refused:
        trio.run(install, host, PACKAGE)
    said = str(refused.value)
    assert said.startswith(
        f"n3: cannot send the package stormcellar.store, as the host's python3 is {soabi or 'missing'}"
    )
    assert f"ours is cpython-{sys.version_info[0]}{sys.version_info[1]}" in said
    assert "/opt/stormcellar" in said
    assert not any("rm" in words or "tar" in words for words in host.asked), "nothing was touched"


# On a host ------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    runtime = tmp_path_factory.mktemp("runtime")
    made = lab.up("installs", 1, runtime)
    try:
        yield made
    finally:
        lab.down("installs", runtime)


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
def test_install_sends_bundle_once(one: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    bundles = one.layout.host_directory(one.layout.hosts[0]) / "srv/stormcellar/app"
    # The lab's python3 is the machine's, which need not be made as the one that runs this test.
    like_ours = sys.executable if sys.prefix == sys.base_prefix else os.path.realpath(sys.executable)
    tell = "import sysconfig; print(sysconfig.get_config_var('SOABI'))"

    async def main() -> None:
        async with Connection(one.hosts[0]) as host:
            theirs = (await host.run(["python3", "-c", tell])).text
            monkeypatch.setattr(installing, "sysconfig", SimpleNamespace(get_config_var=lambda name: theirs))
            there = await install(host, PACKAGE)
            assert there == (sys.executable, "-P")
            assert not bundles.exists(), "a host that sees our own files needs no copy"

            stale = bundles / "0123"
            stale.mkdir(parents=True)
            nowhere = PACKAGE._replace(interpreters=("/no/such/python", "/bin/false", "/bin/echo"))
            sent = await install(host, nowhere)
            place = f"PYTHONPATH=/srv/stormcellar/app/{fingerprint(PACKAGE.name)}"
            assert sent == ("env", place, "python3", "-P")
            assert [path.name for path in bundles.iterdir()] == [fingerprint("stormcellar.store")]
            ran = await host.run(["env", "-i", place, like_ours, "-P", "-m", PACKAGE.name, "node", "--help"])
            assert "--config" in ran.text

            with monkeypatch.context() as patched:
                patched.setattr(installing, "bundle_of", None)
                assert await install(host, nowhere) == sent, "nothing is sent again"

            (bundles / fingerprint("stormcellar.store") / "stormcellar/store/runtime.py").write_text("")
            assert await install(host, nowhere._replace(needs=())) == sent
            there_now = bundles / fingerprint("stormcellar.store") / "stormcellar/store/runtime.py"
            assert there_now.read_bytes() == (TOP / "runtime.py").read_bytes(), "a spoilt one is replaced"

    with_deadline(main)


def with_deadline(main: Any) -> None:
    async def time_limit() -> None:
        with trio.fail_after(60):
            await main()

    trio.run(time_limit)
