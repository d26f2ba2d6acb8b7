"""The logs of other people's servers lose their passwords and statements, and keep their failures."""

import json

import pytest

from stormcellar.harness.core.runner.copied_logs import CopiedLogs
from stormcellar.harness.one_run.analysis.child_crashes import reports_in

AT = "2026-01-09 10:00:00.000 UTC [71] "
AT_MYSQL = "2026-01-09T10:00:00.000000Z 9 "
CRASH = f"{AT}LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault"


@pytest.fixture
def copy(tmp_path):
    def copy(text, **options):
        (tmp_path / "theirs").write_bytes(text.encode(errors="surrogateescape") + b"\n")
        CopiedLogs(**options).copy(tmp_path / "theirs", tmp_path / "ours")
        return (tmp_path / "ours").read_text(errors="surrogateescape").removesuffix("\n")

    return copy


@pytest.mark.parametrize(
    "text",
    [
        'LOG:  parameter "primary_conninfo" changed to "host=db1 password=hidden user=copier"',
        r"conninfo: password='it\'s hidden' user=copier",
        "primary_conninfo = 'password=''a hidden one'' user=copier'",
        r'{"msg": "started with password=\"a hidden one\""}',
        "ALTER ROLE ann PASSWORD 'it''s hidden'",
        "cannot reach postgres://ann:p%40hidden@db1/shop",
        "masterauth hidden",
        "db_password hidden",
        "panic: no login with password=hidden",
        "-----BEGIN PRIVATE KEY-----\nhidden+/0\nhidden==\n-----END PRIVATE KEY-----",
        pytest.param("password=" + "x" * 100_000 + "hidden", id="long"),
    ],
)
def test_passwords_are_masked(copy, text):
    assert "hidden" not in copy(text, are_shared=False)


@pytest.mark.parametrize(
    "text",
    [
        f"{AT}STATEMENT:  INSERT INTO cards VALUES ('theirs',\n\t'theirs')",
        f"{AT}LOG:  statement: SELECT 'Query: theirs'",
        f"{AT}LOG:  duration: 1.5 ms  execute s1: SELECT theirs\n{AT}DETAIL:  parameters: $1 = 'theirs'",
        f"{AT}ERROR:  duplicate key\n{AT}DETAIL:  Key (mail)=(theirs) already exists.",
        f'{AT}ERROR:  invalid input syntax for type integer: "theirs"',
        f"{AT}DETAIL:  Failed process was running: SELECT theirs",
        json.dumps({"logger": "postgres", "record": {"message": "statement: theirs", "query": "theirs"}}),
        f"{AT_MYSQL}[Warning] Unsafe statement. Statement: UPDATE theirs\nSET theirs = 1",
        f"{AT_MYSQL}[ERROR] Could not execute Write_rows event; Duplicate entry 'theirs' for key 'PRIMARY'",
        "Query (0x7f00): SELECT theirs",
        f"{AT}ERROR:  no credit for theirs\n\ttheirs\n{AT}HINT:  ask theirs",
        f"{AT}WARNING:  theirs is late\n{AT}CONTEXT:  SQL statement theirs",
        f"{AT}LOG:  theirs has paid",
        f"{AT}FEHLER:  theirs\n{AT}ANWEISUNG:  SELECT\n\ttheirs",
        f'{AT}LOG:  parameter "archive_cleanup_command" changed to "theirs"',
        f"{AT}LOG:  archive command failed\n{AT}DETAIL:  The failed archive command was: sshpass -p theirs",
        f'{AT}FATAL:  recovery_end_command "sshpass -p theirs": child process exited with exit code 1',
        f"[2-1] {AT}ERROR:  no role\n[2-2] {AT}STATEMENT:  ALTER\n[3-1] {AT}LOG:  redo done\n[2-3] \ttheirs",
        f"[2-1] {AT}LOG:  redo done\n[2-4]  theirs, DETAIL:  theirs",
        f"{AT}ERROR:  no table\n{AT}STATEMENT:\n\tSELECT theirs",
        "[71-2] LOG:  redo done\n[71-3] STATEMENT:  SELECT\n\ttheirs",
        f"[1] {AT}STATEMENT:  SELECT\n[2] theirs",
        "\ttheirs, at the start of a log that was cut\nStopping pg",
        "2026-01-09 10:00:00,000 INFO: Changed archive_command from 'true' to 'sshpass -p theirs'",
        json.dumps({"error_severity": "ERROR", "message": "no credit for theirs", "hint": "theirs"}),
        " 3: len 6; hex 746865697273; asc theirs;;",
        f"{AT_MYSQL}[ERROR] InnoDB: Record was not found on update: TUPLE (info_bits=0): {{[6]theirs}}",
        f"{AT_MYSQL}[ERROR] Slave SQL: Error 'Incorrect value for theirs' on query",
        "MariaDB thread id 9, query id 7 Updating\nUPDATE cards SET number =\n4111111111 + theirs",
        json.dumps({"msg": "Slow query", "attr": {"command": {"find": "theirs"}, "errMsg": "theirs"}}),
        '{"msg":"Slow query","attr":{"command":{"insert":"theirs',
        "7:M 09 Jan 2026 10:00:00.000 # argv[1]: 'theirs'",
        json.dumps({"level": "warn", "msg": "apply request took too long", "request": 'put:<key:"theirs">'}),
        'read-only range request "key:theirs" with result "error:context canceled" took too long',
        'time spent = 5s, request count = 0, request content = key:"theirs"',
    ],
)
def test_statements_are_left_out(copy, text):
    copied = copy(f"{text}\n{CRASH}")
    assert "theirs" not in copied
    assert copied.endswith(f"\n{CRASH}")
    assert "theirs" not in str(CopiedLogs().excerpt(text.splitlines()))
    assert copy(text, are_shared=False) == text


@pytest.mark.parametrize(
    "quotation",
    [
        "[71] ERROR:  Duplicate entry for order 7",
        "[71] STATEMENT:  SELECT 'Query: 7'",
        f"{AT_MYSQL}[Warning] Unsafe statement. Statement: SELECT 7",
        "MariaDB thread id 9, query id 7 Updating",
    ],
)
@pytest.mark.parametrize(
    "later",
    [
        "[9] LOG:  background writer process (PID 9) was terminated by signal 11: Segmentation fault",
        "[9-4] LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault",
        "[9] LOG:  database system is shut down",
        "[9] WARNING:  an extension has got signal 11",
        "InnoDB: Failing assertion: page != NULL\nInnoDB: We intentionally generate a memory trap.",
        "7:M 09 Jan 2026 10:00:00.000 # ==> db.c:7 'argv[1] != NULL' is not true",
        f"{AT_MYSQL}[ERROR] sql.cc:7: run: Assertion `Query: a b' failed.",
        'Traceback (most recent call last):\n  File "a.py", line 1\nAssertionError',
        "[9] ERROR:  unexpected chunk number 7",
    ],
)
def test_quotation_hides_no_later_entry(copy, quotation, later):
    assert copy(f"{quotation}\n{later}", bug_patterns=["unexpected chunk"]).endswith(f"\n{later}")


@pytest.mark.parametrize(
    "text",
    [
        f"{AT}STATEMENT:  INSERT INTO jobs VALUES ('\n\t./a.sh: line 3:  47 Segmentation fault      ./b')",
        f"{AT}ERROR:  the job was killed by signal 11",
        f"{AT}LOG:  statement: SELECT 'killed by signal 11'",
        f"[2-1] {AT}STATEMENT:  SELECT\n[2-2] \t'killed by signal 11'",
        f"{AT_MYSQL}[Warning] Unsafe statement. Statement: SELECT 'killed by signal 11'",
    ],
)
def test_quoted_crash_is_none(copy, text):
    assert list(reports_in(text.encode().splitlines()))
    assert not list(reports_in(copy(text).encode().splitlines()))


@pytest.mark.parametrize(
    "text",
    [
        "db: lock.c:7: take: Assertion `held == token' failed.",
        "BUG: token=7 went backwards",
        "ValueError: the token has expired",
        f'{AT}LOG:  background worker "logical replication launcher" (PID 9) exited with exit code 1',
        "INFO:     Started the server\nERROR:  the worker was killed by signal 11",
        "the router has dropped a Duplicate entry 7, and its Query: 8",
        f'{AT}FATAL:  could not open file "global/pg_filenode.map": No such file or directory',
        f"{AT}FATAL:  could not connect to the primary server: Connection refused\n\tIs the server running?",
        f"{AT_MYSQL}[ERROR] Can't open the file './ibdata1'",
        f"{AT}LOG:  replication terminated\n{AT}DETAIL:  End of WAL reached on timeline 1.",
        '{"level": "fatal", "msg": "no \udcff space"}',
    ],
)
def test_evidence_stays(copy, text):
    assert copy(text, bug_patterns=[r"token=\d+ went"]) == text
