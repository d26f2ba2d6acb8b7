"""`harness races`, on projects whose Python has none of our dependencies."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from stormcellar.errors import InvalidInput
from stormcellar.harness.commands.races import FOR_DJANGO, FOR_PYTEST, added_to

PROJECTS = Path(__file__).parents[1] / "races" / "projects"
OURS = re.compile(
    r"_?(stormcellar|aiosmtpd|argcomplete|cloudpickle|cryptography|h11|msgspec|paramiko|prometheus_client|psutil"
    r"|rich|rocksdict|sqlglot|trio|yaml)|.*\.pth$"
)
ALONE = """
from importlib.util import find_spec
import sqlglot

assert not (find_spec("trio") or find_spec("rich") or find_spec("msgspec"))
assert sqlglot.IS_THE_PROJECTS
"""
OWN_RUNNER = """
import os, unittest
from django.test.runner import DiscoverRunner

class Result(unittest.TextTestResult):
    pass

class Runner(DiscoverRunner):
    @classmethod
    def add_arguments(cls, parser):
        super().add_arguments(parser)
        parser.add_argument("--hall")

    def __init__(self, hall=None, **options):
        super().__init__(**options)
        os.environ["HALL"] = hall

    def run_suite(self, suite):
        return unittest.TextTestRunner(resultclass=Result).run(suite)

    def run_tests(self, labels):
        raise SystemExit(super().run_tests(labels))
"""
NEEDS_RUNNER = """
import os
from box.models import Till
from django.contrib.auth.models import User
from django.test import TestCase
from rest_framework.test import APIClient
from unittest import mock

class Paying(TestCase):
    def test_pay(self):
        assert os.environ["HALL"] == "large"
        Till.objects.create()
        client = APIClient()
        client.force_authenticate(User.objects.create_user("first"))
        with mock.patch("box.views.price", return_value=900):
            client.post("/pay")
"""
OLD_VERSIONS = """
import sys, types
sys.version = "3.10.2 (main)"
sys.modules["pytest"] = types.SimpleNamespace(__version__="6.2.5")
sys.modules["pluggy"] = types.SimpleNamespace(__version__="1.0.0")
import stormcellar.django_runner
"""


@pytest.mark.parametrize(
    ("command", "added"),
    [
        ("pytest -k test", FOR_PYTEST),
        ("coverage run -m pytest", FOR_PYTEST),
        ("uv run src/manage.py test --tag pytest", FOR_DJANGO),
        ("python -m django test", FOR_DJANGO),
    ],
)
def test_runner_is_recognized(command: str, added: list[str]) -> None:
    assert added_to(command.split()) == added


@pytest.mark.parametrize("command", ["", "make test", "./test.sh", "python manage.py migrate"])
def test_unknown_runner_is_refused(command: str) -> None:
    """It might ignore our arguments, and pass without a search."""
    with pytest.raises(InvalidInput):
        added_to(command.split())


@pytest.fixture
def packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Activates an environment with our packages for tests, but without Stormcellar and its dependencies."""
    folder, harness = tmp_path / "environment", Path(sys.executable).with_name("harness")
    venv.create(folder, symlinks=True)
    [packages] = folder.glob("lib/python*/site-packages")
    for package in Path(sysconfig.get_path("purelib")).iterdir():
        if not OURS.match(package.name):
            (packages / package.name).symlink_to(package)
    (packages / "sqlglot.py").write_text("IS_THE_PROJECTS = True")
    monkeypatch.setenv("PATH", os.pathsep.join([f"{folder}/bin", str(harness.parent), os.environ["PATH"]]))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("BUG", "1")
    monkeypatch.delenv("PYTHONPATH", raising=False)
    shutil.copytree(PROJECTS / "cinema", tmp_path / "project")
    monkeypatch.chdir(tmp_path / "project")
    return packages


def run(command: str, status: int) -> str:
    done = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.real
def test_project_needs_no_installation(packages: Path) -> None:
    Path("conftest.py").write_text(ALONE)
    command = "harness races python -m pytest -p pytest_django.plugin --ds settings"
    output = run(f"{command} checks.py::Cinema::test_pay --races-once --races-db sqlite", 1)
    assert "box_till (id = 1): cents is 900 instead of 1800" in output
    assert f"repeat: {command} --races-again checks.py::Cinema::test_pay --races-once" in output


@pytest.mark.real
def test_own_runner_is_kept(packages: Path) -> None:
    (packages / "pytest").unlink()
    Path("own.py").write_text(OWN_RUNNER)
    Path("test_paying.py").write_text(NEEDS_RUNNER)
    with open("settings.py", "a") as settings:
        settings.write("TEST_RUNNER = 'own.Runner'")
    command = "harness races python manage.py test --hall large"
    output = run(f"{command} test_paying --races-db sqlite", 1)
    assert "RACE 1" in output
    assert f"repeat: {command} --races-again test_paying.Paying.test_pay" in output


@pytest.mark.real
def test_coverage_omits_our_files(packages: Path) -> None:
    Path("test_plain.py").write_text("def test_plain(): pass")
    output = run("harness races python -m pytest test_plain.py -p pytest_cov --cov", 5)
    measured = re.findall(r"(?m)^(\S+\.py) +\d+ +\d+", output)
    linked = str(Path(sysconfig.get_path("purelib")).resolve())  # only our fixture has its packages elsewhere
    assert [file for file in measured if not file.startswith(linked)] == ["test_plain.py"]


@pytest.mark.real
def test_old_versions_are_named_together(packages: Path) -> None:
    Path("manage.py").write_text(OLD_VERSIONS)
    output = run("harness races python manage.py test", 3)
    assert re.findall(r"(\w+) ([\d.]+), but the search needs ([\d.]+) or later", output) == [
        ("Python", "3.10.2", "3.11"),
        ("pytest", "6.2.5", "7.0"),
        ("pluggy", "1.0.0", "1.2"),
    ]
    assert "Upgrade" in output
