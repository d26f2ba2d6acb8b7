"""MySQL's statements are read as standard SQL, however its packets are split."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pymysql.converters import escape_string

from stormcellar.harness.statements.accesses import may_meet
from stormcellar.harness.statements.datastores.mysql.dialect import Mode, standard
from stormcellar.harness.statements.datastores.mysql.packets import framed
from stormcellar.harness.statements.datastores.mysql.store import MYSQL
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Dialogue, Steps

GREETING = b"\x0a8.4.0\0" + bytes(13) + b"\xff\xff" + bytes(3) + b"\xff\xff" + bytes(11)
OK = b"\0\0\0\2\0\0\0"
COLUMN = b"\3def\0\0\0\1n\0\x0c" + bytes(6) + b"\x03" + bytes(5)


def talk(turns, size=1000):
    """Each turn has the packet of the client, and those of the server."""
    steps, dialogue = Steps(), Dialogue()
    steps.response(dialogue, framed(GREETING), 0)
    for request, response in [(struct.pack("<I28x", 1 << 9 | 1 << 24), [OK]), *turns]:
        sent, received = framed(request), b"".join(map(framed, response))
        for start in range(0, len(sent), size):
            steps.request(dialogue, "app", "db", sent[start : start + size], "", (), 1)
        for start in range(0, len(received), size):
            steps.response(dialogue, received[start : start + size], 2)
    return [(step.text, step.result, step.error) for step in steps.recorded if not step.is_chatter]


@given(st.integers(1, 40))
def test_packets_in_any_pieces(size):
    turns = [
        (b"\3SET NAMES utf8mb4", [OK]),
        (b"\x16SELECT n, '?' FROM t WHERE a = ?", [struct.pack("<BIHH3x", 0, 7, 1, 1), COLUMN, COLUMN]),
        (
            struct.pack("<BI5xBBHq", 0x17, 7, 0, 1, 8, -3),
            [b"\1", COLUMN, b"\0\0\5\0\0\0", b"\0\4", b"\xfe" + OK[1:]],
        ),
        (b"\3INSERT INTO u (`password`) VALUES ('a\\'b')", [b"\xff\x26\x04#23000Duplicate"]),
        (b"\3UPDATE t SET n = 1", [OK + b"(Rows matched: 1  Changed: 0"]),
    ]
    assert talk(turns, size) == [
        ("SELECT n, '?' FROM t WHERE a = -3", "(5), (NULL)", ""),
        ("""INSERT INTO u ("password") VALUES ('***')""", "ERROR: Duplicate", "23505"),
        ("UPDATE t SET n = 1", "1 row", ""),
    ]


@given(st.sampled_from(b"\3\4\x11\x16\x17\x18\x1c\xfa"), st.binary(), st.lists(st.binary()))
def test_garbage_spares_earlier_steps(command, request, response):
    assert talk([(b"\3COMMIT", [OK]), (bytes([command]) + request, response)])[0] == ("COMMIT", "ok", "")


@given(st.text("a'\"\\`?#-/*\n%é "), st.sampled_from("'\""))
def test_strings_keep_their_value(value, quote):
    template, [literal] = sql_text.separated(
        standard(f"DO {quote}{escape_string(value)}{quote} # '".encode())
    )
    assert (template, sql_text.unquoted(literal)) == ("DO $1", value)


def test_letter_case_separates_no_rows():
    [read] = MYSQL.accesses("SELECT id FROM users WHERE name = 'Ann'")
    [insert] = MYSQL.accesses("INSERT INTO users (name) VALUES ('ann')")
    assert may_meet(read, insert)


def test_mode_changes_the_quotes():
    sql = """SELECT "a", '\\', ?"""
    assert standard(sql.encode(), Mode(has_escapes=False, has_ansi_quotes=True)) == sql.replace("?", "$1")


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("SELECT SQL_CALC_FOUND_ROWS a FROM Items USE INDEX (i) LIMIT 1, 2", "read Items"),
        ("SELECT a FROM `t` /*!50000 LOCK IN SHARE MODE */", "lock t"),
        ("INSERT IGNORE INTO t (a) VALUES (LAST_INSERT_ID())", "insert t"),
        ("INSERT INTO t (a) VALUES (1) ON DUPLICATE KEY UPDATE a = a + 1", "write t"),
        ("REPLACE INTO t VALUES (1)", "write t"),
        ("UPDATE t SET a = 1, b = 2 ORDER BY a LIMIT 1", "update t"),
        ("SET @a = (SELECT a FROM t)", "write *"),
        ("SELECT IF(GET_LOCK('a',0),UNIX_TIMESTAMP(SYSDATE(6)),NULL)", "lock advisory lock"),
        ("SELECT GET_LOCK('a', 5)", "lock advisory lock"),
    ],
)
def test_accesses_of_a_statement(sql, expected):
    assert [f"{access.use} {access.name}" for access in MYSQL.accesses(standard(sql.encode()))] == [expected]
