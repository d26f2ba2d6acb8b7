"""Tests of a service within a team's own suite: its layout, its ORM and its coverage."""

import json
import sqlite3
from contextlib import closing

import pytest

from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
PLACES = pytest.mark.parametrize("place", ["--chaos-sim", "--chaos"])

WALLET = """
class Wallet:
    balance = 0

    def add(self, amount):
        if amount < 0:
            raise ValueError(amount)
        for each in self.parts(amount):
            self.balance = max(self.balance, 0) + each

    def parts(self, amount):
        yield amount
"""
WALLET_TEST = """
import os
from pathlib import Path
from stormcellar import Scenario, invariant, operation
from .amounts import USUAL

class Deposits(Scenario):
    def __init__(self):
        from wallet import Wallet
        self.wallet = Wallet()

    @operation
    def deposit(self):
        self.wallet.add(USUAL)
        return self.wallet.balance

    @invariant
    def is_not_negative(self):
        assert self.wallet.balance >= 0

def test_deposits(chaos_run):
    options = {"runs": 2, "jobs": 2} if "SEARCH" in os.environ else {"seed": 1}
    result = chaos_run(Deposits, faults=["kill"], fault_interval=0.2, time_limit=1, rate=100, **options)
    Path("history").write_text(repr(result.history))
"""


@pytest.fixture
def wallet(pytester):
    pytester.makeini("[pytest]\npythonpath = src\naddopts = --import-mode=importlib")
    files = {"src/wallet/__init__": WALLET, "suite/chaos/test_wallet": WALLET_TEST}
    pytester.makepyfile(**files, **{"suite/chaos/amounts": "USUAL = 1"})
    return pytester


def test_search_with_importlib_mode(wallet, monkeypatch):
    monkeypatch.setenv("SEARCH", "1")
    wallet.runpytest_subprocess(*OURS, "--chaos-sim").assert_outcomes(passed=1)


@PLACES
def test_lines_of_killed_nodes_count(wallet, place):
    options = ("-p", "pytest_cov", "--cov=wallet", "--cov-branch", "--cov-report=json")
    wallet.runpytest_subprocess(*OURS, place, *options).assert_outcomes(passed=1)
    (measured,) = json.loads((wallet.path / "coverage.json").read_text())["files"].values()
    assert (measured["missing_lines"], measured["missing_branches"]) == ([6], [[5, 6]])
    if place == "--chaos-sim":
        history = (wallet.path / "history").read_text()
        wallet.runpytest_subprocess(*OURS, place).assert_outcomes(passed=1)
        assert (wallet.path / "history").read_text() == history


SETTINGS = """
import os
SECRET_KEY, INSTALLED_APPS, DEFAULT_AUTO_FIELD = "test", ["notes"], "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "dev.sqlite3"}}
if os.environ.get("DB") == "postgres":
    login = {name: os.environ[f"DB_{name}"] for name in ("HOST", "PORT", "NAME", "USER", "PASSWORD")}
    DATABASES["default"] = {"ENGINE": "django.db.backends.postgresql", **login}
"""
MODELS = """
from django.db import models

class Note(models.Model):
    text = models.TextField()
"""
NOTES_TEST = """
import sys
import psycopg, pytest, sqlalchemy
from notes.models import Note
from stormcellar import Postgres, Scenario, Service, invariant, operation, set_up

DB = {f"DB_{name.upper()}": f"{{db_{name}}}" for name in ("host", "port", "name", "user", "password")}
SHORT = {"faults": [], "seed": 1, "time_limit": 0.3, "min_operations": 5, "rate": 30}

def site():
    app = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
    migrate = [sys.executable, "-m", "django", "migrate", "--run-syncdb"]
    return Service({"app": app, "db": Postgres()}, env=DB | {"DB": "postgres"}, prepare=migrate)

class Notes(Scenario):
    @set_up
    def has_usual_locale(self):
        Note.objects.create(text="Über")
        assert Note.objects.filter(text__icontains="über").count() == 1

    @operation
    def add(self, id):
        Note.objects.create(text=id)

    @invariant
    def is_in_the_runs_database(self, db_url, history):
        with psycopg.connect(db_url) as db:
            texts = {text for (text,) in db.execute("select text from notes_note")}
        assert {note.id for note in history.ok()} <= texts

def test_orm(chaos_run):
    chaos_run(site(), Notes, **SHORT)

@pytest.mark.django_db
def test_ordinary_one_has_its_own_database():
    assert Note.objects.count() == 0

def test_engine_for_another_database(chaos_run):
    class Careless(Scenario):
        @operation
        def add(self):
            with sqlalchemy.create_engine("sqlite:///dev.sqlite3").begin() as db:
                db.exec_driver_sql("insert into notes_note values (1, 'by the test')")
    assert "dev.sqlite3" in " ".join(chaos_run(site(), Careless, **SHORT).failures)
"""


@PLACES
@pytest.mark.needs("postgres")
def test_orm_reaches_only_the_run(pytester, place):
    pytester.makeini("[pytest]\nDJANGO_SETTINGS_MODULE = settings\npythonpath = .")
    pytester.makepyfile(settings=SETTINGS, test_notes=NOTES_TEST, **{"notes/models": MODELS})
    with closing(sqlite3.connect(pytester.path / "dev.sqlite3")) as own:
        own.execute("create table notes_note (id, text)")
        pytester.runpytest_subprocess(*OURS, "-p", "pytest_django.plugin", place).assert_outcomes(passed=3)
        assert own.execute("select * from notes_note").fetchall() == []
