"""The part of `make check` that compiles our C without a single warning, with this machine's C library and
with the oldest one that we support.

The simulator builds its libraries on the user's machine, and they replace functions whose declarations differ
between versions of glibc. So the check needs the real headers of that version, and installs them from
conda-forge at its first run. Zig's headers for old versions would not do, because they are adapted new ones.
"""

from __future__ import annotations

import asyncio
import platform
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from stormcellar.harness.cluster import c_libraries

ROOT = Path(__file__).resolve().parents[1]
OLDEST_GLIBC = "2.28"
"""The version of RHEL 8 and of `manylinux_2_28`."""
STRICT = ("-Wall", "-Wextra", "-Werror", "-Wno-unused-parameter", "-U_FORTIFY_SOURCE")
"""A replacement has the parameters of the original function, whether or not it needs them. Only some
distributions define `_FORTIFY_SOURCE`, and the result should be the same on all."""
PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}


def programs() -> list[list[Path]]:
    """The sources of each library or program. Outside of the simulator, each C file is one."""
    folders = c_libraries.PYTHON_LIBRARY, c_libraries.SERVER_LIBRARY, c_libraries.ISOLATION_LIBRARY
    libraries = [sorted(folder.resolve().glob("*.c")) for folder in folders]
    files = sorted(file for folder in ("harness", "tests") for file in (ROOT / folder).rglob("*.c"))
    return libraries + [[file] for file in files if not any(file in sources for sources in libraries)]


def old_sysroot() -> Path:
    """The folder with the headers and libraries of `OLDEST_GLIBC`, inside the virtual environment."""
    prefix = Path(sys.prefix, f"glibc-{OLDEST_GLIBC}")
    if not (stamp := prefix / "installed.stamp").exists():
        print(f"installing the headers of glibc {OLDEST_GLIBC} from conda-forge", flush=True)
        asyncio.run(_install(f"sysroot_{PLATFORMS[platform.machine()]}={OLDEST_GLIBC}", prefix))
        stamp.touch()
    return prefix / f"{platform.machine()}-conda-linux-gnu/sysroot"


async def _install(package: str, prefix: Path) -> None:
    import rattler  # only `make check` installs it

    with TemporaryDirectory() as cache:
        records = await rattler.solve(
            ["conda-forge"],
            [package],
            gateway=rattler.Gateway(Path(cache)),
            platforms=["noarch"],
            virtual_packages=rattler.VirtualPackage.detect(),
        )
        await rattler.install(records, prefix, cache_dir=Path(cache), show_progress=False)


def builds(sources: list[Path], *options: str) -> bool:
    """Whether the sources compile and link. The compiler prints its complaints."""
    with TemporaryDirectory() as directory:
        words = [
            "cc",
            *c_libraries.OPTIONS,
            *STRICT,
            *options,
            "-o",
            f"{directory}/built.so",
            *map(str, sources),
        ]
        return (
            subprocess.run([*words, *c_libraries.LINKED, "-Wl,--no-undefined"], check=False).returncode == 0
        )


def main() -> str | None:
    if sys.platform != "linux" or platform.machine() not in PLATFORMS:
        print(f"the C files were not compiled, because they need Linux on {' or '.join(PLATFORMS)}")
        return None
    if not shutil.which("cc"):
        return "checking the C files needs a compiler: `apt install gcc libc6-dev`"
    targets = {"this machine's C library": [], f"glibc {OLDEST_GLIBC}": [f"--sysroot={old_sysroot()}"]}
    failures = [
        f"{sources[0].relative_to(ROOT)} does not build cleanly with {name}"
        for name, options in targets.items()
        for sources in programs()
        if not builds(sources, *options)
    ]
    return "\n".join(failures) or None


if __name__ == "__main__":
    sys.exit(main())
