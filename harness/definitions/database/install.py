"""Installs a Python package on a host, unless it is there already.

A package on the host is used if it has the same fingerprint, computed by the interpreter that would run it.
Otherwise the package is sent as a bundle with its dependencies from the harness' own environment, which
requires the same Python version and build. The bundle stays on the host for the next run, until another one
replaces it.
"""

from __future__ import annotations

import gzip
import importlib.metadata
import importlib.util
import io
import re
import sysconfig
import tarfile
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Final

import stormcellar
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.fingerprint import fingerprint
from stormcellar.harness.definitions.database.traits import Package
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError

BUNDLES: Final = PurePosixPath("/srv/stormcellar/app")
LIMIT_S: Final = 120.0
"""For one step; an emulated machine needs seconds to start Python."""
_SCRIPT: Final = Path(__file__).with_name("fingerprint.py")
_REQUIREMENT: Final = re.compile(r"\s*([A-Za-z0-9][A-Za-z0-9._-]*)")


async def install(host: Connection, package: Package) -> tuple[str, ...]:
    """The command that runs the package, once `-m PACKAGE` is added. Raises `ClusterError`, which names the
    host."""
    wanted = fingerprint(package.name)
    bundle = BUNDLES / wanted
    bundled = ("env", f"PYTHONPATH={bundle}", "python3", "-P")
    candidates = [(path, "-P") for path in package.interpreters]
    try:
        for python in (*candidates, bundled):
            if await _fingerprint_there(host, python, package.name) == wanted:
                return python
        await _demand_same_python(host, package)
        await _send(host, package, bundle)
        if await _fingerprint_there(host, bundled, package.name) != wanted:
            raise ClusterError(f"{host.host.name}: the bundle at {bundle} was damaged on its way")
    except RemoteError as error:
        raise ClusterError(str(error)) from None
    except importlib.metadata.PackageNotFoundError as error:
        raise ClusterError(
            f"{host.host.name}: cannot send the package {package.name}: {error.name} is not installed here"
        ) from None
    return bundled


@cache
def bundle_of(package: Package) -> bytes:
    """A `tar.gz` of the package and its dependencies."""
    files = {**_distributions(package.needs), **dict(_sources(package.name))}
    packed = io.BytesIO()
    with (
        gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=1) as zipped,
        tarfile.open(fileobj=zipped, mode="w|") as tar,
    ):
        for path in sorted(files):
            tar.add(files[path], arcname=path, recursive=False)
    return packed.getvalue()


def requirements(lines: Sequence[str]) -> Iterator[str]:
    """The distributions in these lines of metadata, except those for extras. Includes those for other systems
    and Pythons."""
    for line in lines:
        words, _, marker = line.partition(";")
        match = _REQUIREMENT.match(words)
        if match is not None and "extra" not in marker:
            yield match[1]


def _sources(name: str) -> Iterator[tuple[str, Path]]:
    spec = importlib.util.find_spec(name)
    assert spec is not None
    assert spec.origin is not None
    top = Path(spec.origin).parent
    for path in Path(stormcellar.__file__).parent.glob("*.py"):
        yield f"stormcellar/{path.name}", path
    for path in top.rglob("*"):
        if path.is_file() and "__pycache__" not in path.parts:
            yield str(PurePosixPath(*name.split("."), *path.relative_to(top).parts)), path


def _distributions(names: Sequence[str]) -> dict[str, Path]:
    """The files of these distributions and their dependencies, by path in the bundle."""
    files: dict[str, Path] = {}
    waiting, known = list(names), set(names)
    while waiting:
        name = waiting.pop()
        try:
            distribution = importlib.metadata.distribution(name)
        except importlib.metadata.PackageNotFoundError:
            if name in names:
                raise
            continue  # needed only on other systems or Pythons
        for path in distribution.files or ():
            there = Path(str(distribution.locate_file(path)))
            if ".." not in path.parts and "__pycache__" not in path.parts and there.is_file():
                files[str(path)] = there
        more = set(requirements(distribution.requires or ())) - known
        waiting += sorted(more)
        known |= more
    return files


async def _fingerprint_there(host: Connection, python: Sequence[str], name: str) -> str:
    text = _SCRIPT.read_bytes()
    completed = await host.run([*python, "-", name], sudo=True, stdin=text, timeout_s=LIMIT_S, check=False)
    return completed.text if completed.exit == 0 else ""


async def _demand_same_python(host: Connection, package: Package) -> None:
    script_text = "import sysconfig; print(sysconfig.get_config_var('SOABI'))"
    completed = await host.run(["python3", "-c", script_text], sudo=True, timeout_s=LIMIT_S, check=False)
    there = completed.text if completed.exit == 0 else "missing"
    ours = str(sysconfig.get_config_var("SOABI"))
    if there != ours:
        raise ClusterError(
            f"{host.host.name}: cannot send the package {package.name}, as the host's python3 is {there} "
            f"and ours is {ours}: {package.remedy}"
        )


async def _send(host: Connection, package: Package, bundle: PurePosixPath) -> None:
    """Unpacks it under a temporary name first, so that a bundle is always complete."""
    part = f"{bundle}.part"
    for words, stdin in (
        (["rm", "-rf", "--", str(BUNDLES)], b""),
        (["mkdir", "-p", "--", part], b""),
        (["tar", "-xzf", "-", "--no-same-owner", "-C", part], bundle_of(package)),
        (["mv", "-T", "--", part, str(bundle)], b""),
    ):
        await host.run(words, sudo=True, stdin=stdin, timeout_s=LIMIT_S)
