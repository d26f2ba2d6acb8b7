"""Programs that collide at their start are reported, and then started one at a time."""

import sys

import pytest

from stormcellar import Scenario, Service, SQLite, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
NAME = "start: programs collide"

# It waits for the other copy to look, too, so that they collide however busy the machine is.
MIGRATING = """
import socket, sqlite3, sys, time
db = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=60)
if not db.execute("SELECT 1 FROM sqlite_master WHERE name = 'notes'").fetchone():
    db.execute("CREATE TABLE IF NOT EXISTS lookers (id)")
    db.execute("INSERT INTO lookers VALUES (1)")
    for _ in range(40):
        if len(db.execute("SELECT * FROM lookers").fetchall()) > 1:
            break
        time.sleep(0.1)
    db.execute("CREATE TABLE notes (title)")
server = socket.create_server((sys.argv[2], int(sys.argv[3])))
while True:
    server.accept()[0].close()
"""
APP = [sys.executable, "-c", MIGRATING, "{db_path}", "{host}", "{port}"]


class Idle(Scenario):
    @operation(reads=True)
    def look(self): ...


def run_with(other, cluster="sim", **options):
    service = Service({"app": APP, "other": other, "db": SQLite()})
    return run(service, Idle, cluster=cluster, seed=1, faults=[], time_limit=0.2, min_operations=5, **options)


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_collision_is_a_finding(cluster):
    result = run_with(APP, cluster)
    assert (result.status, str(result.cause)) == ("invalid", NAME), result.text
    assert "table notes already exists" in result.verdict.summary
    assert result.counts("look")["ok"]


def test_collision_can_be_accepted():
    result = run_with(APP, accept=[NAME])
    assert result.valid, result.text


def test_other_exit_is_no_collision():
    result = run_with([sys.executable, "-c", "import time; time.sleep(3.5); exit('no settings')"])
    assert (result.status, result.others) == ("failed", ())
    assert result.failures[0].endswith("no settings")
