"""The distribution: one package, two commands, and the import names of earlier releases."""

from __future__ import annotations

import shutil
import site
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.real

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = ("store", "harness", "nemesis", "checkers", "workloads")
STARTUP_FILES = ("_stormcellar_old_names.py", "stormcellar_old_names.pth", "stormcellar_old_names.start")
DOCUMENTED = """
from checkers.formats import read_history, to_edn, write_jsonl
from checkers.history import Op
from checkers.ladder import Ladder
from checkers.linear import Linearizable
from checkers.models import CasRegister
from checkers.stats import Stats
from checkers.unique_ids import UniqueIds
from checkers.verdict import Status, Verdict
from harness.cluster.base import Lost, NotSent
from harness.generators import numbered
from harness.plugin import Answer, Node, Refused
from harness.systems.base import Daemon
from store.client import Mismatch, NotServed, connect, open_cluster
from store.core.messages import Cas, Done, Failed, Found, Get, Put
from store.net.security import secret, tls
"""
SAME_OBJECTS = """
import pickle
import stormcellar.checkers.history, stormcellar.harness.api.plugin
import store.client
assert Op is stormcellar.checkers.history.Op
assert Refused is stormcellar.harness.api.plugin.Refused
assert store.client is stormcellar.store.client
assert stormcellar.checkers.history.__spec__.name == "stormcellar.checkers.history"
assert pickle.loads(b"ccheckers.history\\nOp\\n.") is Op
"""


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the wheel and the source distribution."""
    out = tmp_path_factory.mktemp("dist")
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-t", "sdist", "-d", str(out)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True)
    return out


@pytest.fixture(scope="module")
def wheel(built: Path) -> zipfile.ZipFile:
    return zipfile.ZipFile(next(built.glob("stormcellar-*.whl")))


def sources() -> set[str]:
    kinds = ("py", "css", "js", "html", "c")
    files = [path for folder in FOLDERS for kind in kinds for path in (ROOT / folder).rglob(f"*.{kind}")]
    return {f"stormcellar/{path.relative_to(ROOT)}" for path in files}


def contents(wheel: zipfile.ZipFile) -> dict[str, int]:
    """The checksum of each file. RECORD is left out, because it lists them in any order."""
    return {file.filename: file.CRC for file in wheel.infolist() if not file.filename.endswith("/RECORD")}


def run_python(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *words], cwd=folder, capture_output=True, text=True, check=False)


def test_wheel_has_one_package(wheel: zipfile.ZipFile) -> None:
    tops = {name.split("/")[0] for name in wheel.namelist() if ".dist-info/" not in name}
    assert tops == {"stormcellar", *STARTUP_FILES}


def test_wheel_has_every_source_file(wheel: zipfile.ZipFile) -> None:
    assert sources() <= set(wheel.namelist())


def test_source_distribution_builds_same_wheel(built: Path, wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    with tarfile.open(next(built.glob("*.tar.gz"))) as archive:
        archive.extractall(tmp_path)
    (folder,) = tmp_path.iterdir()
    allowed = {*FOLDERS, "src", "README.md", "pyproject.toml", "hatch_build.py", "PKG-INFO", ".gitignore"}
    assert {path.name for path in folder.iterdir()} <= allowed
    done = run_python(folder, "-m", "hatchling", "build", "-t", "wheel", "-d", str(tmp_path / "again"))
    assert done.returncode == 0, done.stderr
    again = zipfile.ZipFile(next((tmp_path / "again").glob("*.whl")))
    assert contents(again) == contents(wheel)


@pytest.fixture(scope="module")
def without_links(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the sources in which each link is a file with its target, as pip unpacks a zip file."""
    copy = tmp_path_factory.mktemp("zip")
    for name in (*FOLDERS, "src"):
        shutil.copytree(ROOT / name, copy / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("README.md", "pyproject.toml", "hatch_build.py", ".gitignore"):
        shutil.copy(ROOT / name, copy)
    for name in FOLDERS:
        (copy / "src/stormcellar" / name).unlink()
        (copy / "src/stormcellar" / name).write_text(f"../../{name}")
    return copy


def test_same_wheel_without_links(without_links: Path, wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    done = run_python(without_links, "-m", "hatchling", "build", "-t", "wheel", "-d", str(tmp_path))
    assert done.returncode == 0, done.stderr
    assert contents(zipfile.ZipFile(next(tmp_path.glob("*.whl")))) == contents(wheel)


def test_editable_without_links_is_refused(without_links: Path, tmp_path: Path) -> None:
    done = run_python(without_links, "-m", "hatchling", "build", "-t", "wheel:editable", "-d", str(tmp_path))
    assert done.returncode == 1
    assert "Install without -e" in done.stderr


def test_installed_wheel_is_typed(wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    python, packages = empty_environment(tmp_path)
    wheel.extractall(packages)
    (tmp_path / "mine.py").write_text("from stormcellar.marks import sometimes\nreveal_type(sometimes)\n")
    done = run_python(tmp_path, "-m", "mypy", "--python-executable", str(python), "mine.py")
    assert 'Revealed type is "def (' in done.stdout, done.stdout


def empty_environment(folder: Path) -> tuple[Path, Path]:
    """The Python and the site-packages of a new virtual environment."""
    assert run_python(folder, "-m", "venv", "--without-pip", "venv").returncode == 0
    return folder / "venv/bin/python", Path(site.getsitepackages([str(folder / "venv")])[0])


def test_moved_clone_leaves_python_quiet(wheel: zipfile.ZipFile, tmp_path: Path) -> None:
    python, packages = empty_environment(tmp_path)
    wheel.extractall(packages, STARTUP_FILES)
    (tmp_path / "store.py").write_text("")
    code = "import sys, store; assert '_stormcellar_old_names' in sys.modules"
    done = subprocess.run([python, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_other_programs_import_no_stormcellar(tmp_path: Path) -> None:
    done = run_python(tmp_path, "-c", "import json, sys; assert 'stormcellar' not in sys.modules")
    assert done.returncode == 0, done.stderr


def test_start_file_does_what_pth_does(wheel: zipfile.ZipFile) -> None:
    module, function = wheel.read("stormcellar_old_names.start").decode().strip().split(":")
    assert wheel.read("stormcellar_old_names.pth").decode() == f"import {module}; {module}.{function}()\n"


def test_wheel_has_commands(wheel: zipfile.ZipFile) -> None:
    (entry_points,) = [name for name in wheel.namelist() if name.endswith("entry_points.txt")]
    text = wheel.read(entry_points).decode()
    assert "harness = stormcellar.harness.__main__:main" in text
    assert "kv = stormcellar.store.__main__:main" in text


@pytest.mark.parametrize("place", ["another folder", "the repository"])
def test_old_names_give_same_objects(place: str, tmp_path: Path) -> None:
    done = run_python(ROOT if place == "the repository" else tmp_path, "-c", DOCUMENTED + SAME_OBJECTS)
    assert done.returncode == 0, done.stderr


def test_old_names_run_as_programs(tmp_path: Path) -> None:
    done = run_python(tmp_path, "-m", "store", "--help")
    assert done.returncode == 0, done.stderr
    assert "kv" in done.stdout


@pytest.mark.parametrize("module", ["__init__.py", "mine.py", "mine/__init__.py", "mine/deep/module.py"])
def test_user_folders_win(module: str, tmp_path: Path) -> None:
    for name in FOLDERS:
        (tmp_path / name / module).parent.mkdir(parents=True)
        (tmp_path / name / module).write_text("")
    inner = module.removesuffix(".py").removesuffix("__init__").strip("/").replace("/", ".")
    names = [f"{name}.{inner}".strip(".") for name in FOLDERS]
    code = f"import {', '.join(names)}\n"
    code += "".join(f"assert 'stormcellar' not in {name}.__name__\n" for name in FOLDERS)
    done = run_python(
        tmp_path, "-c", code + "import stormcellar.store.client, stormcellar.harness.api.plugin"
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("file", ["data.bin", "orders/__init__.py"])
def test_folder_without_package_hides_no_old_name(file: str, tmp_path: Path) -> None:
    (tmp_path / "store" / file).parent.mkdir(parents=True)
    (tmp_path / "store" / file).write_text("")
    done = run_python(tmp_path, "-c", DOCUMENTED + SAME_OBJECTS)
    assert done.returncode == 0, done.stderr
    assert run_python(tmp_path, "-m", "store", "--help").returncode == 0


@pytest.mark.parametrize("name", FOLDERS)
def test_folder_name_alone_is_not_found(name: str, tmp_path: Path) -> None:
    code = f"import importlib.util\nassert importlib.util.find_spec('{name}') is None\nimport {name}"
    done = run_python(tmp_path, "-c", code)
    assert f"ModuleNotFoundError: No module named '{name}'" in done.stderr


def test_old_names_can_be_patched(tmp_path: Path) -> None:
    code = "from unittest.mock import patch\nwith patch('harness.plugin.Refused', 5): pass"
    done = run_python(tmp_path, "-c", code)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("chaos", [(), ("--chaos",)])
def test_project_with_same_folder_names(chaos: tuple[str, ...], tmp_path: Path) -> None:
    for name in (*FOLDERS, "tests"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text(f"NAME = '{name}'\n")
    lines = [f"import {name}\nassert {name}.NAME == '{name}'" for name in (*FOLDERS, "tests")]
    if chaos:  # pytest has not rewritten the package
        lines += [
            "import sys",
            "loader = sys.modules['stormcellar.harness.one_run.assembly.catalog'].__loader__",
        ]
        lines.append("assert 'pytest' not in type(loader).__module__")
    (tmp_path / "tests/test_mine.py").write_text("\n".join([*lines, "def test_it(): pass\n"]))
    done = run_python(tmp_path, "-m", "pytest", "-q", "-p", "no:cacheprovider", *chaos)
    assert done.returncode == 0, done.stdout
