"""The checks of the machine on which the harness runs."""

from __future__ import annotations

import importlib
import os
import re
import resource
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from importlib import metadata
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.harness.cluster.c_libraries import check_libraries
from stormcellar.harness.cluster.doctor.checks import SPACE_MIB_MIN, CheckOutcome
from stormcellar.harness.cluster.doctor.examine import CheckRow, row
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.install import requirements
from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.netns.lab import LAB_SCRIPT

HERE: Final = "here"
PYTHON_MIN: Final = (3, 11)
MEMORY_MIB_MIN: Final = 512
FILES_MIN: Final = 1024
_UNSHARE: Final = "unshare --mount --net --pid --uts --ipc --fork --kill-child true"
_LIMIT_S: Final = 10.0
ENGINE: Final = "rocksdict"
"""The storage engine of the bundled store's nodes."""
_MODULES: Final = {"pyyaml": "yaml", "pyelftools": "elftools"}
"""The modules that are not named after their distribution."""
_PLATFORM: Final = re.compile(r"""sys_platform\s*([!=]=)\s*["'](\w+)""")
_EVERYWHERE: Final = frozenset({"sim", "local", "netns", "vagrant", "ssh"})
_NOWHERE: Final[frozenset[str]] = frozenset()


class OwnCheck(NamedTuple):
    """`look` collects the facts; `read` judges them without side effects."""

    name: str
    clusters: frozenset[str]
    look: Callable[[], Any]
    read: Callable[[Any], CheckOutcome]


def examine_here(cluster: str) -> list[CheckRow]:
    """The results for a run on this cluster."""
    return [
        row(HERE, check.name, check.read(check.look()), cluster in check.clusters) for check in OWN_CHECKS
    ]


def missing_for(cluster: str) -> list[CheckRow]:
    """What this machine lacks of the things that only some clusters need."""
    checks = [check for check in OWN_CHECKS if cluster in check.clusters and check.clusters != _EVERYWHERE]
    rows = [row(HERE, check.name, check.read(check.look()), True) for check in checks]
    return [each for each in rows if each.state == "missing"]


def _python(version: tuple[int, ...]) -> CheckOutcome:
    words = ".".join(map(str, version))
    if version < PYTHON_MIN:
        wanted = ".".join(map(str, PYTHON_MIN))
        return CheckOutcome(
            False, f"Python is {words}, and {wanted} is needed", f"apt-get install python{wanted}"
        )
    return CheckOutcome(True, words)


def _is_for_this_system(requirement: str) -> bool:
    match = _PLATFORM.search(requirement)
    return match is None or (sys.platform == match[2]) == (match[1] == "==")


def _look_at_packages() -> Mapping[str, str]:
    """The installed version of each required distribution, or the import error."""
    lines = [line for line in metadata.requires("stormcellar") or () if _is_for_this_system(line)]
    return {name: _version(name) for name in requirements(lines) if name != ENGINE}


def _version(distribution: str) -> str:
    """The version, or the import error."""
    try:
        importlib.import_module(_MODULES.get(distribution, distribution.replace("-", "_")))
        return metadata.version(distribution)
    except ImportError as error:
        return f"not to be imported: {error}"


def _engine(there: str) -> CheckOutcome:
    detail = there if there[:1].isdigit() else f"{ENGINE} is {there}; only nodes of the bundled store need it"
    return CheckOutcome(detail == there, detail, "use a Python for which it has a build")


def _packages(found: Mapping[str, str]) -> CheckOutcome:
    wrong = [name for name, there in found.items() if not there[:1].isdigit()]
    if wrong:
        remedy = f"{sys.executable} -m pip install --force-reinstall {' '.join(wrong)}"
        return CheckOutcome(False, "; ".join([f"{name} is {found[name]}" for name in wrong]), remedy)
    return CheckOutcome(True, ", ".join([f"{name} {there}" for name, there in found.items()]))


def _space(free_bytes: int) -> CheckOutcome:
    words = f"{free_bytes >> 20:,} MiB free here"
    return CheckOutcome(
        free_bytes >> 20 >= SPACE_MIB_MIN, words, f"free {SPACE_MIB_MIN} MiB, or run elsewhere"
    )


def _look_at_memory() -> str:
    path = Path("/proc/meminfo")
    return path.read_text() if path.exists() else ""


def _memory(output: str) -> CheckOutcome:
    match = re.search(r"^MemAvailable:\s*(\d+) kB", output, re.M)
    if match is None:
        return CheckOutcome(True, "unknown on this system")
    free_mib = int(match[1]) // 1024
    return CheckOutcome(free_mib >= MEMORY_MIB_MIN, f"{free_mib:,} MiB available", "end other programs")


def _files(limit: int) -> CheckOutcome:
    unlimited = limit == resource.RLIM_INFINITY
    words = "any number may be open" if unlimited else f"{limit:,} may be open"
    return CheckOutcome(unlimited or limit >= FILES_MIN, words, f"ulimit -n {4 * FILES_MIN}")


def _root(user: tuple[str, int]) -> CheckOutcome:
    system, uid = user
    if system != "linux":
        return CheckOutcome(
            False, f"this is {system}, and namespaces need Linux", "use a Linux machine or VM"
        )
    return CheckOutcome(uid == 0, "root on Linux" if uid == 0 else "not root", "sudo harness ...")


def _program(program: str, package: str, cluster: str) -> OwnCheck:
    def read(path: str | None) -> CheckOutcome:
        return CheckOutcome(path is not None, path or f"{program} is missing", f"apt-get install {package}")

    clusters = frozenset({cluster}) if cluster else _NOWHERE
    return OwnCheck(program, clusters, lambda: shutil.which(program, path=PATH), read)


def _look_at_namespaces() -> tuple[int, str]:
    try:
        tried = subprocess.run(
            _UNSHARE.split(), capture_output=True, text=True, timeout=_LIMIT_S, env={"PATH": PATH}
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return 1, str(error)
    return tried.returncode, tried.stderr


def _namespaces(tried: tuple[int, str]) -> CheckOutcome:
    status, output = tried
    if status == 0:
        return CheckOutcome(True, "all kinds were tried out")
    why = " ".join(output.split()) or f"exit status {status}"
    remedy = "be root; in a container, docker run --privileged"
    return CheckOutcome(False, f"namespaces cannot be made: {why}", remedy)


def _look_at_machines() -> str:
    """The reason why they cannot start, or nothing."""
    if not LAB_SCRIPT.exists():
        return "only a checkout of Stormcellar has them"
    tried = subprocess.run([LAB_SCRIPT, "--check"], capture_output=True, text=True, check=False)
    return tried.stderr.strip().removeprefix(f"{LAB_SCRIPT}: ")


def _machines(problem: str) -> CheckOutcome:
    return CheckOutcome(not problem, problem or "can be started", "vagrant/README.md")


def _look_at_simulator() -> str:
    """The reason why programs cannot be simulated, with the remedy after a semicolon, or nothing."""
    if sys.platform != "linux":
        return "programs are simulated on Linux only; use a Linux machine or VM"
    try:
        check_libraries()
    except ClusterError as error:
        return str(error)
    return ""


def _simulator(problem: str) -> CheckOutcome:
    why, _, remedy = problem.rpartition("; ")
    return CheckOutcome(
        not problem, f"{why}; only the bundled store can be simulated" if why else "works", remedy
    )


def _terminal(is_one: bool) -> CheckOutcome:
    return CheckOutcome(is_one, "a terminal" if is_one else "no terminal, so there is no live view")


_NETNS: Final = frozenset({"netns"})
OWN_CHECKS: Final = (
    OwnCheck("python", _EVERYWHERE, lambda: sys.version_info[:3], _python),
    OwnCheck("packages", _EVERYWHERE, _look_at_packages, _packages),
    OwnCheck("storage engine", frozenset({"local"}), lambda: _version(ENGINE), _engine),
    OwnCheck("disk space", _EVERYWHERE, lambda: shutil.disk_usage(".").free, _space),
    OwnCheck("memory", _EVERYWHERE, _look_at_memory, _memory),
    OwnCheck("open files", _EVERYWHERE, lambda: resource.getrlimit(resource.RLIMIT_NOFILE)[0], _files),
    OwnCheck(
        "simulator", frozenset({"sim"} if sys.platform == "linux" else ()), _look_at_simulator, _simulator
    ),
    OwnCheck("root", _NETNS | {"vagrant"}, lambda: (sys.platform, os.geteuid()), _root),
    OwnCheck("namespaces", _NETNS | {"vagrant"}, _look_at_namespaces, _namespaces),
    _program("ip", "iproute2", "netns"),
    _program("mount", "mount", "netns"),
    _program("nsenter", "util-linux", "netns"),
    _program("sshd", "openssh-server", "netns"),
    _program("ssh", "openssh-client", ""),
    OwnCheck("virtual machines", frozenset({"vagrant"}), _look_at_machines, _machines),
    OwnCheck("terminal", _NOWHERE, lambda: sys.stdout.isatty(), _terminal),
)
