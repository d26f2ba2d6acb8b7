"""A migrated database is used again, but only while nothing can have changed it."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.harness.races import kept_database
from stormcellar.harness.races.kept_database import KeptDatabase
from stormcellar.harness.races.options import RaceOptions
from stormcellar.harness.races.replay.databases.choice import KINDS
from stormcellar.harness.races.replay.messages import Site
from stormcellar.harness.races.replay.private_redis import PrivateRedis
from stormcellar.harness.races.rerun import Command

SET_UP = """
import pickle, sys
from stormcellar.harness.races.replay import for_django, migrations, schemas

site = pickle.load(sys.stdin.buffer)
for_django.use_database(site.database)
migrations.reuse_migrations(schemas.Schemas(site, None, True, False, lambda report: None))

import django
from django.conf import settings
from django.db import connection
from django.db.models.signals import post_migrate

databases = {"default": {"ENGINE": "django.db.backends.sqlite3"}}
settings.configure(INSTALLED_APPS=["django.contrib.sites"], DATABASES=databases, SITE_ID=int(sys.argv[1]))
django.setup()
post_migrate.connect(lambda **_: print("migrated"), weak=False)
connection.creation.create_test_db(verbosity=0, autoclobber=True)

from django.contrib.sites.models import Site

Site.objects.create(domain="second")
print(*Site.objects.order_by("id").values_list("id", flat=True))
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(sys, "path", [])  # so that the fingerprint has no libraries to read
    (tmp_path / "project").mkdir()
    (tmp_path / "project/countries.csv").write_text("Chile")
    return tmp_path / "project"


def kept(project: Path, settings: str = "", **variables: str) -> KeptDatabase:
    return KeptDatabase(RaceOptions(project, Command([], ".", []), variables, 1.0), settings)


def test_any_change_ends_the_dump(project: Path) -> None:
    kept(project).keep(b"dump", [])
    assert kept(project).dump == b"dump"
    assert not kept(project, "--nomigrations").dump
    assert not kept(project, TENANT="other").dump
    (project / "countries.csv").write_text("Peru")
    assert not kept(project).dump


def test_module_outside_the_project_counts(project: Path) -> None:
    module = project.parent / "shared" / "fields.py"
    module.parent.mkdir()
    module.write_text("UNIQUE = True")
    kept(project).keep(b"dump", [str(module)])
    assert kept(project).dump
    module.write_text("UNIQUE = False")
    assert not kept(project).dump


def test_torn_file_is_ignored(project: Path) -> None:
    kept(project).keep(b"dump", [])
    path = project / "runs/races/migrated"
    path.write_bytes(path.read_bytes()[:-1])
    assert not kept(project).dump


def test_unwritable_project_still_shares(project: Path) -> None:
    (project / "runs").touch()
    database = kept(project)
    database.keep(b"dump", [])
    assert database.dump == b"dump"


def test_disk_space_is_bounded(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept_database, "BYTES_MAX", 5)
    kept(project, "first").keep(b"one", [])
    abandoned = project / "runs/races/.migrated.1.tmp"
    abandoned.touch()
    os.utime(abandoned, (0, 0))
    kept(project, "second").keep(b"two", [])
    kept(project, "third").keep(b"too large", [])
    assert os.listdir(project / "runs/races") == ["migrated"]
    assert kept(project, "second").dump == b"two"


@pytest.mark.real
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("postgres", marks=pytest.mark.needs("postgres")),
        pytest.param("mysql", marks=pytest.mark.needs("mariadbd")),
        "sqlite",
    ],
)
def test_django_loads_the_dump(tmp_path: Path, kind: str) -> None:
    site = Site(tmp_path, KINDS[kind](tmp_path), 0, True, PrivateRedis(tmp_path))

    def set_up(site_id: int) -> list[str]:
        words = [sys.executable, "-c", SET_UP, str(site_id)]
        return subprocess.check_output(words, input=pickle.dumps(site)).decode().split()

    with site.database.running():
        assert set_up(1) == ["migrated", "1", "2"]
        assert set_up(1) == ["1", "2"]
        site.migrated.write_bytes(site.migrated.read_bytes()[:200])
        assert set_up(1) == ["migrated", "1", "2"]
        assert set_up(7) == ["migrated", "7", "8"]
