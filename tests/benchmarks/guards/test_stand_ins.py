"""A removal is faithful if the code does the same alone, but goes wrong if another writer interferes.

Each `take` takes one of five free seats, and returns whether it got one. Just before its UPDATE, a rival
takes no seat, one seat or all seats."""

from __future__ import annotations

import inspect
import json
import runpy
import subprocess
import sys
from types import SimpleNamespace

import pytest

from benchmarks.guards.listing import guards_of, without

RIVALS = [f"UPDATE shows SET free = free - {seats} WHERE id = 1" for seats in (0, 1, 5)]
RESULTS = {
    "nothing": [[True, 4], [True, 3], [False, 0]],
    "F()": [[True, 4], [True, 4], [False, 0]],
    "conditional update": [[True, 4], [True, 3], [True, -1]],
}
"""The result and the free seats with each rival, by what was removed. Each removal leaves the other guard."""

SQLALCHEMY = """
from sqlalchemy import Column, Integer, update
from sqlalchemy.orm import declarative_base

class Show(declarative_base()):
    __tablename__ = "shows"
    id = Column(Integer, primary_key=True)
    free = Column(Integer)
"""
TAKES = {
    "query": """
def take(db):
    return db.query(Show).filter(Show.id == 1, Show.free > 0).update({Show.free: Show.free - 1}) == 1
""",
    "statement": """
def take(db):
    statement = update(Show).where(Show.id == 1).values(free=Show.free - 1).where(Show.free > 0)
    result = db.execute(statement)
    return result.rowcount == 1
""",
    "asynchronous": """
async def take(db):
    result = await db.execute(update(Show).filter_by(id=1).where(Show.free > 0).values(free=Show.free - 1))
    return bool(getattr(result, "rowcount", 0))
""",
}
DJANGO_TAKE = """
def take():
    return Show.objects.filter(id=1, free__gt=0).update(free=Greatest(F("free") - 1, -9)) == 1
"""
DJANGO = """
import django, json, sys
from django.conf import settings
from django.db import connection, models
from django.db.models import F
from django.db.models.functions import Greatest

settings.configure(DATABASES=dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")))
django.setup()

class Show(models.Model):
    free = models.IntegerField()
    class Meta:
        app_label, db_table = "box", "shows"

with connection.schema_editor() as editor:
    editor.create_model(Show)

def play(rival):
    def interfere(execute, sql, *rest):
        if sql.startswith("UPDATE"):
            connection.connection.execute(rival)
        return execute(sql, *rest)

    Show(1, 5).save()
    Show(2, 5).save()
    with connection.execute_wrapper(interfere):
        result = take()
    assert Show.objects.get(id=2).free == 5
    return result, Show.objects.get(id=1).free

rivals, sources = json.load(sys.stdin)
results = dict()
for kind, source in sources.items():
    exec(source)
    results[kind] = [play(rival) for rival in rivals]
print(json.dumps(results))
"""


def variants(source):
    return {"nothing": source} | {guard.kind: without(guard, source) for guard in guards_of("app.py", source)}


def play(module, rival):
    from sqlalchemy import create_engine, event, text
    from sqlalchemy.orm import Session

    engine = create_engine("sqlite://")

    @event.listens_for(engine, "before_cursor_execute")
    def interfere(_connection, cursor, sql, *_):
        if sql.startswith("UPDATE"):
            cursor.execute(rival)

    with Session(engine) as db:
        db.execute(text("CREATE TABLE shows (id integer PRIMARY KEY, free integer)"))
        db.execute(text("INSERT INTO shows VALUES (1, 5), (2, 5)"))
        if inspect.iscoroutinefunction(module["take"]):
            result = run_with_async_session(module["take"], db)
        else:
            result = module["take"](db)
        free, other = db.scalars(text("SELECT free FROM shows ORDER BY id"))
    engine.dispose()
    assert other == 5
    return [result, free]


def run_with_async_session(take, db):
    async def execute(statement):
        return db.execute(statement)

    with pytest.raises(StopIteration) as returned:
        take(SimpleNamespace(execute=execute)).send(None)
    return returned.value.value


@pytest.mark.slow
@pytest.mark.parametrize("spelling", TAKES)
def test_removals_in_sqlalchemy(spelling, tmp_path):
    results = {}
    for kind, source in variants(SQLALCHEMY + TAKES[spelling]).items():
        (tmp_path / "app.py").write_text(source)
        module = runpy.run_path(str(tmp_path / "app.py"))
        results[kind] = [play(module, rival) for rival in RIVALS]
    assert results == RESULTS


@pytest.mark.real
def test_removals_in_django():
    """Has a process of its own, because Django's settings are global."""
    given = json.dumps([RIVALS, variants(DJANGO_TAKE)])
    done = subprocess.run([sys.executable, "-c", DJANGO], input=given, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == RESULTS
