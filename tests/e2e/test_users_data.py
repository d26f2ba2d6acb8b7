"""A drill looks at the user's data before its first write, and keeps their secrets out of its folder."""

from __future__ import annotations

import pytest

from stormcellar.harness.commands.exit_codes import EXIT_FAILED, EXIT_REFUSED
from tests.support.command import result_of
from tests.support.staging import NEEDS, staging
from tests.support.staging.applications import install_postgres, psql

pytestmark = [pytest.mark.real, pytest.mark.slow, NEEDS]
URL = "postgresql://postgres@db1,db2/postgres?target_session_attrs=read-write"
CLUSTER = ("--nodes-file", "hosts", "--units", "pg", "--url", URL)
DRILL = ("drill", *CLUSTER, "--confirm", "db1,db2", "--json")
AT_EACH_START = """
export PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -1)
psql -c "ALTER SYSTEM SET primary_conninfo = 'user=copier password=their-$$'" -c 'SELECT pg_reload_conf()'
psql -c "INSERT INTO missing VALUES ('their-first-line
their-second-line')" || true
"""


@pytest.mark.needs("postgres")
def test_postgresql_with_a_consumer(tmp_path):
    with staging(tmp_path, ("db1", "db2")) as lab:
        db1, db2 = lab.databases
        install_postgres(db1)
        install_postgres(db2, db1)
        psql(
            db1,
            "CREATE PUBLICATION shop FOR ALL TABLES",
            "SELECT pg_create_logical_replication_slot('reports', 'pgoutput')",
        )
        check = result_of(lab.harness("doctor", *CLUSTER, "--json"))["checks"][-1]
        assert (check["state"], "publication shop" in check["detail"]) == ("missing", True)
        done = lab.harness(*DRILL)
        assert (done.returncode, "publication shop" in done.stdout + done.stderr) == (EXIT_FAILED, True)

        psql(db1, "DROP PUBLICATION shop")
        done = lab.harness(*DRILL, "--incidents", "isolation")
        assert (done.returncode, "slot reports" in done.stdout + done.stderr) == (EXIT_REFUSED, True)
        assert not (tmp_path / "runs").exists()

        db1.write("/etc/at-start", AT_EACH_START)
        db1.write(
            "/etc/systemd/system/pg.service.d/own.conf", "[Service]\nExecStartPost=/bin/sh /etc/quietly\n"
        )
        db1.write("/etc/quietly", "sh /etc/at-start >/dev/null 2>&1\n")
        db1.run("systemctl daemon-reload")
        done = lab.harness(*DRILL, "--incidents", "planned-restart")
        assert done.returncode == 0, done.stdout + done.stderr
        assert db1.journal("pg").count("their-") == 3
        files = [file for file in (tmp_path / "runs").rglob("*") if file.is_file()]
        assert [file for file in files if b"their-" in file.read_bytes()] == []
        assert (
            '"primary_conninfo" changed to [left out]' in (tmp_path / "runs/latest/nodes/db1.log").read_text()
        )
