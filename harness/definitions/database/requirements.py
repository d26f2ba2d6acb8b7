"""The programs and Python packages that a `Database` needs, and the commands that install them."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from importlib import metadata
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.install_command import conda_prefix, conda_words, from_conda_forge, install_command

_DISTRIBUTION: Final = re.compile(r"[A-Za-z0-9._-]+")
_VERSION: Final = re.compile(r"\d+(?:\.\d+)+")
VERSION_S: Final = 10.0


def missing_libraries(kind: Any, absent: Sequence[str] = ()) -> tuple[str, ...]:
    """The packages of `Database.libraries` that are not installed; if the class names none of them, the
    modules that its file could not import."""
    missing = tuple([name for name in getattr(kind, "libraries", ()) if not _is_installed(name)])
    return missing or tuple(dict.fromkeys([name.partition(".")[0] for name in absent]))


def missing_programs(kind: Any) -> tuple[str, ...]:
    """The programs that this machine lacks, or has in too old a version; for a class that names none, the
    Debian packages."""
    outputs = {name: _version_text(name) for name in versions(kind)}
    return _absent_programs(kind) or old_programs(kind, outputs)


def versions(kind: Any) -> Mapping[str, str]:
    """The oldest version of each program that works, where the class states one."""
    return getattr(kind, "versions", {})


def old_programs(kind: Any, outputs: Mapping[str, str]) -> tuple[str, ...]:
    """The needed version of each program that is older, with the present one. `outputs`: of `--version`; one
    without a number counts as new enough."""
    found = {name: _VERSION.search(output) for name, output in outputs.items()}
    return tuple(
        f"{name} {oldest} (there is {there[0]})"
        for name, oldest in versions(kind).items()
        if (there := found[name]) and _numbers(there[0]) < _numbers(oldest)
    )


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


def path_of(program: str) -> str:
    """The file of one of a description's `programs`. Empty unless we can read it on this machine."""
    path = shutil.which(program) or shutil.which(program, path=PATH) or program
    return path if os.path.isabs(path) and os.path.isfile(path) and os.access(path, os.R_OK) else ""


def version_of(program: str) -> str:
    """The first line with a version that it prints for `--version`, if any."""
    return next((line.strip() for line in _version_text(program).splitlines() if _VERSION.search(line)), "")


def _version_text(program: str) -> str:
    path = shutil.which(program) or shutil.which(program, path=PATH) or program
    try:
        done = subprocess.run([path, "--version"], capture_output=True, text=True, timeout=VERSION_S)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout + done.stderr


def _absent_programs(kind: Any) -> tuple[str, ...]:
    if kind.programs:
        return tuple([name for name in kind.programs if not _is_present(name)])
    if not kind.packages or shutil.which("dpkg-query") is None:
        return ()
    return tuple([name for name in kind.packages if not _is_debian_package_installed(name)])


def _is_present(program: str) -> bool:
    """An absolute path may also name a file that is not executable, such as a jar."""
    if os.path.isabs(program):
        return os.path.isfile(program)
    path = f"{Path(sys.executable).parent}:{PATH}"  # a package of Python may bring a program, too
    return bool(shutil.which(program) or shutil.which(program, path=path))


def check_libraries(name: str, kind: Any, absent: Sequence[str]) -> None:
    """Raises `PlanError` if the harness's environment lacks a package. It only recommends the packages that
    the class names, because a package with the name of a missing module may be a stranger's."""
    if missing := missing_libraries(kind):
        install = f"{pip_install(missing)}, or: harness doctor --system {name} --install"
        raise PlanError(f"--system {name} needs the Python packages {', '.join(missing)}: {install}")
    if modules := missing_libraries(kind, absent):
        raise PlanError(
            f"--system {name} imports {', '.join(modules)}, which Python cannot find. "
            + unknown_module_advice()
        )


def unknown_module_advice() -> str:
    return (
        "If it is a module of your own, add its folder to PYTHONPATH. Otherwise look up the name of its "
        f"package, which may differ, and run: {pip_install(['PACKAGE'])}"
    )


def check_programs(name: str, kind: Any) -> None:
    """Raises `PlanError` if this machine lacks a program."""
    if missing := missing_programs(kind):
        install = how_to_install(kind)
        if apt_can_install(kind) or conda_install(kind):
            install += f", or: harness doctor --system {name} --install"
        raise PlanError(f"--system {name} needs {', '.join(missing)}: {install}")


def pip_install(libraries: Sequence[str]) -> str:
    return install_command(libraries)


def how_to_install(kind: Any) -> str:
    """The command that installs its programs on this machine, or advice if the class names none."""
    own = _own_command(kind)
    return own if own and not apt_can_install(kind) else apt_install(kind)


def _own_command(kind: Any) -> str:
    package = getattr(kind, "conda_package", "")
    return getattr(kind, "how_to_install", "") or (from_conda_forge(package) if package else "")


def conda_install(kind: Any) -> list[str]:
    """The command that installs its package of conda-forge. It is empty if the class names none, if this
    machine lacks the tool, or if the package's folder exists, which the tool would replace."""
    if not (package := getattr(kind, "conda_package", "")) or conda_prefix(package).exists():
        return []
    words = conda_words(package, str(conda_prefix(package)))
    return words if shutil.which(words[0]) else []


def use_installed_programs(kind: Any) -> None:
    """Puts the programs that `conda_install` has installed first in `PATH`, unless the user has others."""
    if not (package := getattr(kind, "conda_package", "")):
        return
    folder, path = conda_prefix(package) / "bin", os.environ.get("PATH", os.defpath).split(os.pathsep)
    if folder.is_dir() and str(folder) not in path and missing_programs(kind):
        os.environ["PATH"] = os.pathsep.join([str(folder), *path])


def apt_can_install(kind: Any) -> bool:
    """Whether this machine has apt, and that does not offer a release which is known to be too old."""
    if not kind.packages or shutil.which("apt-get") is None:
        return False
    offered = {name: _offered_version(name) for name in versions(kind) if name in kind.packages}
    return not old_programs(kind, dict.fromkeys(versions(kind), "") | offered)


def _offered_version(package: str) -> str:
    """Empty if apt does not know the package."""
    asked = ("apt-cache", "show", "--no-all-versions", package)
    try:
        shown = subprocess.run(asked, capture_output=True, text=True).stdout
    except OSError:
        return ""
    found = re.search(r"^Version: (.*)", shown, re.MULTILINE)
    return found[1] if found else ""


def apt_install(kind: Any) -> str:
    """The command that installs its Debian packages; another command or advice if it has none."""
    own = _own_command(kind)
    if not kind.packages:
        return own or "install it, and add it to PATH"
    command = f"apt-get install {' '.join(kind.packages)}"
    if not versions(kind):
        return command
    if own:
        return f"{command}, or if that release is too old: {own}"
    return f"{command}, or a newer release than Debian's, first in PATH"


def _is_installed(requirement: str) -> bool:
    name = _DISTRIBUTION.match(requirement)
    try:
        return metadata.distribution(name[0] if name else requirement) is not None
    except metadata.PackageNotFoundError:
        return False


def _is_debian_package_installed(name: str) -> bool:
    asked = ("dpkg-query", "--show", "--showformat=${db:Status-Abbrev}", name)
    return subprocess.run(asked, capture_output=True, text=True).stdout.startswith("ii")
