"""Installs releases of other projects, and runs pytest with them."""

import os
import re
import shutil
import subprocess
import sys
from datetime import date
from importlib.metadata import distributions
from pathlib import Path

HERE = Path(__file__).absolute().parent
RESULTS = Path("runs/known-bugs").absolute()


class Problem(Exception):
    """Something that keeps a test from being run."""


def installed(requirements):
    """A folder with these packages and their dependencies. It is kept, so pip runs only the first time, or
    once a day if a requirement has no version."""
    day = [] if all("==" in each for each in requirements) else [date.today().isoformat()]
    folder = RESULTS / "packages" / re.sub(r"[^\w.+]+", "-", "+".join([*requirements, *day]))
    if not folder.exists():
        unfinished = folder.with_name(f"{folder.name}.unfinished")
        shutil.rmtree(unfinished, ignore_errors=True)
        command = [*_installer(requirements), "--quiet", "--target", unfinished, *requirements]
        pip = subprocess.run(command, capture_output=True, text=True, check=False)
        if pip.returncode:
            raise Problem(f"pip could not install {' '.join(requirements)}:\n{pip.stderr}")
        unfinished.rename(folder)
    return folder


def _installer(requirements):
    """uv is much faster, but it does not know the options of pip that a list may have. The modules are
    compiled now, because each simulated node would otherwise do that at each start."""
    if shutil.which("uv") and not any(each.startswith("--") for each in requirements):
        return ["uv", "pip", "install", "--python", sys.executable, "--compile-bytecode"]
    return [sys.executable, "-m", "pip", "install"]


def pinned(requirements):
    """The same requirements, each with the version that pip has chosen."""
    found = distributions(path=[str(installed(requirements))])
    versions = {_normalized(each.name): each.version for each in found}
    names = [each.partition("==")[0] for each in requirements]
    return [f"{name}=={versions[_normalized(name.partition('[')[0])]}" for name in names]


def _normalized(name):
    return re.sub(r"[-_.]+", "-", name).lower()


def pytest(requirements, arguments, **options):
    """Starts `pytest --chaos` in this folder. It finds these packages before any other versions of them, and
    loads none of their plugins. `options` are those of `subprocess.Popen`."""
    path = os.pathsep.join([str(installed(requirements)), str(HERE)])
    env = {**os.environ, "PYTHONPATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "stormcellar.harness.pytest_plugin", "--chaos"]
    return subprocess.Popen([*command, *arguments], cwd=HERE, env=env, **options)
