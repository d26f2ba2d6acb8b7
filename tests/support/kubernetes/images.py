"""Images that are made of this machine's files, because the lab cannot reach a registry."""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path

import stormcellar
from tests.support.requirements import KUBERNETES_TOOLS

BUSYBOX = "/usr/bin/busybox"
MERGED = ("bin", "sbin", "lib", "lib64")
LEFT_OUT = re.compile(r"bitcode|llvmjit\.so|tests?|config-3\..*|ensurepip|lib2to3|pydoc_data|site-packages")
DEBIAN_PACKAGES = Path("/usr/lib/python3/dist-packages")
OF_PATRONI = ("patroni*", "yaml", "urllib3", "psutil", "dateutil", "six.py", "psycopg2")
OF_STORE = (
    "trio attr attrs outcome sniffio idna sortedcontainers msgspec rocksdict cryptography _cffi_backend h11 "
    "lupa prometheus_client rich argcomplete"
)
OWN_PYTHON = Path(sys.executable).resolve()
KV = f'#!/bin/sh\nPYTHONPATH=/packages exec {OWN_PYTHON} -m stormcellar.store "$@"\n'

Files = Mapping[str, Path | bytes]
"""The source or the content of each path in an image. The first is its command."""


def image_name(name: str) -> str:
    return f"lab.invalid/{name}:1"


def files_of(name: str) -> Files:
    """`python` stands in for the official image, and `helper` has what its Dockerfile adds to that."""
    shell = {BUSYBOX: KUBERNETES_TOOLS / "busybox"}
    match name:
        case "pause":
            return {"/pause": KUBERNETES_TOOLS / "pause"}
        case "python":
            library = Path("/usr/lib", Path("/usr/bin/python3").resolve().name)
            return _same("/usr/bin/python3", library, *Path("/usr/lib").glob("*-gnu/libgcc_s.so.1")) | shell
        case "helper":
            return {**files_of("python"), **_same("/usr/sbin/nft")}
        case "redis":
            return _same("/usr/bin/redis-server", "/usr/bin/redis-cli") | shell
        case "patroni":
            postgres = max(Path("/usr/lib/postgresql").iterdir())
            packages = [path for pattern in OF_PATRONI for path in DEBIAN_PACKAGES.glob(pattern)]
            data = ["/usr/share/zoneinfo/UTC", f"/usr/share/postgresql/{postgres.name}"]
            return {**_same("/usr/bin/patroni", postgres, *packages, *data), **files_of("python")}
        case "store":
            packages = [Path(stormcellar.__file__).parent, *map(_installed, OF_STORE.split())]
            own = {f"/packages/{path.name}": path for path in packages}
            python = _same(OWN_PYTHON, sysconfig.get_path("stdlib"))  # the packages were built for this one
            return {"/usr/bin/kv": KV.encode(), **own, **python, **files_of("python")}
    raise ValueError(f"the lab has no image {name}")


def _same(*paths: str | Path) -> dict[str, Path]:
    return {str(path): Path(path) for path in paths}


def _installed(module: str) -> Path:
    spec = find_spec(module)
    assert spec, module
    assert spec.origin, module
    return Path(spec.origin).parent if spec.submodule_search_locations else Path(spec.origin)


def build(tag: str, files: Files) -> bytes:
    """An archive as `docker save` writes it. It also has the libraries that the programs need."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        _Layer(archive).fill(files)
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": {"Cmd": [next(iter(files))], "Env": ["PATH=/usr/bin:/usr/sbin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    image = io.BytesIO()
    with tarfile.open(fileobj=image, mode="w") as archive:
        _add(archive, "layer.tar", layer.getvalue())
        _add(archive, "config.json", json.dumps(config).encode())
        _add(archive, "manifest.json", json.dumps(manifest).encode())
    return image.getvalue()


class _Layer:
    def __init__(self, archive: tarfile.TarFile) -> None:
        self._archive = archive
        self._added: set[str] = set()

    def fill(self, files: Files) -> None:
        for folder in MERGED:
            _add(self._archive, f"usr/{folder}", type=tarfile.DIRTYPE)
            _add(self._archive, folder, type=tarfile.SYMTYPE, linkname=f"usr/{folder}")
        _add(self._archive, "tmp", type=tarfile.DIRTYPE, mode=0o1777)
        _add(self._archive, "etc/passwd", b"root:x:0:0::/:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n")
        for target, source in files.items():
            if isinstance(source, bytes):
                _add(self._archive, target[1:], source)
            else:
                self._copy(source, target)
        if BUSYBOX in files:
            for applet in subprocess.check_output([files[BUSYBOX], "--list"], text=True).split():
                if f"/usr/bin/{applet}" not in self._added:
                    _add(self._archive, f"usr/bin/{applet}", type=tarfile.SYMTYPE, linkname="busybox")

    def _copy(self, source: Path, target: str, with_libraries: bool = True) -> None:
        if target.split("/")[1] in MERGED:
            target = f"/usr{target}"
        if target in self._added or not source.exists():
            return
        self._added.add(target)
        if source.is_dir():
            for child in source.iterdir():
                if not LEFT_OUT.fullmatch(child.name):
                    self._copy(child, f"{target}/{child.name}")
            return
        data = source.read_bytes()
        # Python only trusts its compiled files if their sources have kept their times.
        _add(self._archive, target[1:], data, mtime=int(source.stat().st_mtime))
        if with_libraries and data.startswith(b"\x7fELF"):
            needed = subprocess.run(["ldd", source], capture_output=True, text=True, check=False).stdout
            for library in re.findall(r"(/\S+) \(0x", needed):
                self._copy(Path(library), library, with_libraries=False)


def _add(archive: tarfile.TarFile, path: str, data: bytes = b"", **fields: object) -> None:
    info = tarfile.TarInfo(path)
    for name, value in {"size": len(data), "mode": 0o755, **fields}.items():
        setattr(info, name, value)
    archive.addfile(info, io.BytesIO(data))
