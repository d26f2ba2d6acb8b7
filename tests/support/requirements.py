"""Requirements of a test on the machine: `@pytest.mark.needs("root", "sshd")` skips it if one is missing.
A Python package is required by `"pip install NAME"`."""

from __future__ import annotations

import os
import shutil
import sys
from functools import cache
from importlib import metadata
from pathlib import Path

from stormcellar import Postgres
from tests.support import mounts

PACKAGES = {
    "cc": "gcc libc6-dev",
    "etcd": "etcd-server",
    "go": "golang-go",
    "ip": "iproute2",
    "iptables": "iptables",
    "jq": "jq",
    "losetup": "mount",
    "mariadbd": "mariadb-server-core",
    "php": "php-cli php-mysql",
    "nft": "nftables",
    "node": "nodejs",
    "mkfs.ext4": "e2fsprogs",
    "podman": "podman runc netavark aardvark-dns conmon",
    "prlimit": "util-linux",
    "redis-server": "redis-server",
    "ruby": "ruby",
    "ssh": "openssh-client",
    "ssh-add": "openssh-client",
    "ssh-agent": "openssh-client",
    "ssh-keygen": "openssh-client",
    "sshd": "openssh-server",
    "strace": "strace",
    "sudo": "sudo",
    "systemd-analyze": "systemd",
    "systemd-nspawn": "systemd-container",
    "tc": "iproute2",
    "unshare": "util-linux",
}
"""The Debian packages of programs."""
PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
NPM_FOLDER = Path(__file__).parents[1] / "store/resp/npm"
KUBERNETES_TOOLS = Path("/usr/local/lib/stormcellar-kubernetes")


@cache
def missing(need: str) -> str:
    """The reason for a skip; empty if the need is met."""
    match need:
        case "linux":
            return "" if sys.platform == "linux" else "needs Linux"
        case "x86-64":
            return missing("linux") or ("" if os.uname().machine == "x86_64" else "needs an x86-64 processor")
        case "root":
            return missing("linux") or ("" if os.getuid() == 0 else "needs root")
        case "kubernetes":
            is_installed = (KUBERNETES_TOOLS / "pause").exists()
            return "" if is_installed else "Kubernetes is not installed (sudo .ci/kubernetes)"
        case "mounts":
            return mounts.why_not()
        case "npm-packages":
            is_installed = (NPM_FOLDER / "node_modules").is_dir()
            return missing("node") or ("" if is_installed else "libraries are missing (make npm-packages)")
        case "postgres":
            return _why_no_postgres()
    if need.startswith("pip install "):
        return "" if _has_distribution(need.split()[-1]) else f"a library is missing ({need})"
    if shutil.which(need, path=PATH):
        return ""
    if need == "actionlint":
        return "actionlint is not installed (it is in conda-forge and Homebrew)"
    return f"{need} is not installed (apt-get install {PACKAGES.get(need, need)})"


def _has_distribution(name: str) -> bool:
    try:
        return bool(metadata.version(name))
    except metadata.PackageNotFoundError:
        return False


def _why_no_postgres() -> str:
    try:
        Postgres()
    except ValueError as error:
        return str(error)
    return ""
