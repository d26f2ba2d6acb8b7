"""Requests meet their responses however the bytes are split, and no input raises an exception."""

import struct
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.recording import Recording, ThreadStop, encoded, read_recording
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Dialogue, Origin, Steps

LOGIN = [b"\0\0\0\x08\x04\xd2\x16\x2f", b"N", b"\0\0\0\x12\0\x03\0\0user\0ann\0\0", b"Z\0\0\0\x05I"]


def message(letter, *parts):
    return letter + struct.pack("!I", 4 + len(body := b"".join(parts))) + body


def command(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def talk(*writes, size=None, cause=""):
    """The client and the server take turns. After the first two turns, each writes `size` bytes at a time."""
    steps, dialogue = Steps(), Dialogue()
    for turn, data in enumerate(writes):
        length = size if size and turn >= 2 else len(data) or 1
        for piece in [data[start : start + length] for start in range(0, len(data), length)] or [b""]:
            if turn % 2:
                steps.response(dialogue, piece, turn)
            else:
                steps.request(dialogue, "app", "db", piece, cause, [Origin(__file__, 1, "talk")], turn)
    return steps.recorded


def listed(steps):
    return [(step.text, step.result) for step in steps if not step.is_chatter and step.answered_ns]


@given(st.integers(1, 60))
def test_postgres_in_any_pieces(size):
    execution = (
        message(b"P", b"\0SELECT '$1', 1-$1, $2\0", struct.pack("!HII", 2, 23, 600))
        + message(b"B", b"\0\0", struct.pack("!HHHIiIB", 1, 1, 2, 4, -7, 1, 9), b"\0\0")
        + message(b"E", bytes(5))
        + message(b"S")
    )
    rows = message(b"1") + message(b"2") + message(b"D", b"\0\1\0\0\0\1x") * 7 + message(b"C", b"SELECT 7\0")
    notice, late = message(b"A", b"\0\0\0\1c\0\0"), message(b"E", b"SFATAL\0C57P01\0Mbye\0\0")
    steps = talk(*LOGIN, execution, notice + rows + message(b"Z", b"T") + late, size=size)
    assert listed(steps) == [
        ("SELECT '$1', 1-(-7), <binary 09>", ", ".join(["('x')"] * 5) + " and 2 more rows")
    ]
    assert not any(step.has_failed for step in steps)


@given(st.integers(1, 30))
def test_redis_in_any_pieces(size):
    requests = (
        command(b"MULTI") + command(b"SET", b"k", b"a b\r\n") + command(b"EXEC") + command(b"GET", b"k")
    )
    replies = b"+OK\r\n>2\r\n+invalidate\r\n_\r\n+QUEUED\r\n*-1\r\n|1\r\n+ttl\r\n:1\r\n$3\r\nnil\r\n"
    assert listed(talk(command(b"PING"), b"+PONG\r\n", requests, replies, size=size)) == [
        ("MULTI", "OK"),
        (r"SET k 'a b\r\n'", "not executed"),
        ("EXEC", "nil"),
        ("GET k", "'nil'"),
    ]


@given(st.integers(1, 60))
def test_http_in_any_pieces(size):
    requests = (
        b"POST /v1/orders/7?a=b HTTP/1.1\r\nIdempotency-Key: k\r\nTransfer-Encoding: chunked\r\n\r\n"
        b"2\r\nhi\r\n0\r\n\r\nHEAD /a HTTP/1.1\r\n\r\nPUT /b HTTP/1.1\r\nContent-Length: 1\r\n\r\nx"
    )
    responses = (
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201 Created\r\nContent-Length: 2\r\n\r\nok"
        b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nHTTP/1.0 500 Oops\r\n\r\nuntil closed"
    )
    first = b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 204 No Content\r\n\r\n"
    steps = talk(*first, requests, responses, b"", b"", size=size)
    assert listed(steps)[1:] == [
        ("POST /v1/orders/7?a=b (Idempotency-Key: k) hi", "201 Created ok"),
        ("HEAD /a", "200 OK"),
        ("PUT /b x", "500 Oops until closed"),
    ]
    assert [steps[0].is_empty, steps[1].shape, steps[3].error] == [True, "POST /v1/orders/?", "500"]


def test_unknown_protocol_joins_its_writes():
    assert listed(talk(b"\1\2", b"\3", b"RCPT TO:<a>\r\n", b"250 OK\r\n", size=9)) == [
        ("2 bytes", "1 byte"),
        ("RCPT TO:<a>", "250 OK"),
    ]


def test_mail_shows_recipient_and_text():
    asked = [b"ehlo a", b"AUTH LOGIN", b"aHVudGVyMg==", b"mail FROM:<a>", b"rcpt TO:<b>", b"data", b"Hi\r\n."]
    answers = [b"250 OK", b"334 UGFzcw==", b"235 OK", b"250 OK", b"250 OK", b"354 Go", b"250 OK"]
    steps = talk(*[line + b"\r\n" for both in zip(asked, answers, strict=True) for line in both])
    assert [text for text, _ in listed(steps)] == ["rcpt TO:<b>", "Hi\r\n."]
    assert steps[2].text == "***"


def test_encrypted_postgres_becomes_unknown():
    assert [step.protocol for step in talk(LOGIN[0], b"S", b"\x16\3\1", b"\x16")] == ["sql", "other"]


@pytest.mark.parametrize("start", [LOGIN, [command(b"PING"), b"+PONG\r\n"], [b"GET / HTTP/1.1\r\n", b"H"]])
@given(st.lists(st.tuples(st.sampled_from(b"QPBESHdtTDCZGR12*$%>|"), st.binary(max_size=30)), max_size=6))
def test_garbage_raises_nothing(start, parts):
    framed = [message(bytes([letter]), body) for letter, body in parts]
    lines = [bytes([letter]) + body + b"\r\n\r\n" for letter, body in parts]
    for step in (*talk(*start, *framed), *talk(*start, *lines)):
        assert isinstance(step.text + step.shape + step.result, str)
        assert footprint(step).server == "db"


@pytest.mark.parametrize(
    ("prepared", "interpolated"),
    [
        (
            "SELECT a FROM t1 WHERE b = $1::DATE AND c IN ($2)",
            "SELECT a\n FROM t1 WHERE b = '1'::date AND c IN (1, -2);",
        ),
        ("INSERT INTO t VALUES ($1, $2)", "INSERT INTO t VALUES (E'\\'', NULL), ($x$'$x$, true) -- it's"),
        ("SELECT a WHERE b = ANY($1) AND c IS NULL", "SELECT a WHERE b = ANY(ARRAY[1,2]) AND c IS NULL"),
        ('ROLLBACK TO SAVEPOINT "s1_x2"', "ROLLBACK TO SAVEPOINT sa_savepoint_9"),
    ],
)
def test_shape_ignores_the_values(prepared, interpolated):
    assert sql_text.shape(prepared) == sql_text.shape(interpolated)


def test_shape_keeps_the_rest():
    assert sql_text.shape('UPDATE "t2" SET n = n - 1 WHERE a IS NOT NULL') == (
        'UPDATE "t2" SET n = n - ? WHERE a IS NOT NULL'
    )


@pytest.mark.parametrize(
    "writes",
    [
        [*LOGIN, message(b"Q", b"ALTER ROLE kept PASSWORD 'hunter2'\0")],
        [*LOGIN, message(b"Q", b"""INSERT INTO u (a, "password") VALUES (f('kept', 1), 'hunter2')\0""")],
        [*LOGIN, message(b"Q", b"SELECT 1 WHERE password_changed = 'kept' AND h = crypt('hunter2', h)\0")],
        [*LOGIN, message(b"Q", b"SELECT dblink('postgresql://kept:hunter2@db')\0")],
        [command(b"HELLO", b"kept", b"AUTH", b"ann", b"hunter2")],
        [command(b"SET", b"kept", b'{"password": "hunter2"}')],
        [b"POST /?password=hunter2&a=kept HTTP/1.1\r\nAuthorization: hunter2\r\n\r\n"],
        [b"EHLO kept\r\nAUTH PLAIN hunter2\r\n"],
    ],
)
def test_passwords_are_masked(writes):
    text = talk(*writes)[-1].text
    assert "kept" in text
    assert "hunter2" not in text


def test_earlier_runs_have_no_operation():
    steps = Steps()
    cause = f"00-{steps.run}{8:016x}-{1:016x}-01"
    assert steps.operation_of(cause) == 7
    assert steps.take() == []
    assert steps.operation_of(cause) is steps.operation_of("") is None


def test_recording_is_read_again(tmp_path):
    steps, stops = talk(command(b"GET", b"\xff"), b"-ERR no\r\n"), [ThreadStop("app", 1, 2, 3, __file__, 3)]
    (path := tmp_path / "steps.jsonl").write_bytes(encoded(Recording(steps, stops, 5)) + b'{"type":"st')
    read = read_recording(path)
    assert listed(read.steps) == listed(steps) == [(r"GET \xff", "ERR no")]
    assert (read.steps[0].error, read.steps[0].origin, read.stops, read.start_ns) == (
        "ERR",
        steps[0].origin,
        stops,
        5,
    )
    assert read.sources[f"{__file__}:3"] == "import struct"
    assert read_recording(tmp_path / "of an earlier release").steps == []


def test_first_portal_describes_later_ones():
    def execution(formats, *describe):
        bind = message(b"B", b"\0s\0", bytes(4), formats)
        return b"".join([bind, *describe, message(b"E", bytes(5)), message(b"S")])

    def result(value):
        row = message(b"D", struct.pack("!HI", 1, len(value)), value)
        return row + message(b"C", b"SELECT 1\0") + message(b"Z", b"I")

    columns = message(b"T", b"\0\1a\0", struct.pack("!IHIHiH", 0, 0, 23, 4, -1, 0))
    steps = talk(
        *LOGIN,
        message(b"P", b"s\0SELECT a\0\0\0") + execution(b"\0\0", message(b"D", b"P\0")),
        message(b"1") + message(b"2") + columns + result(b"2"),
        execution(b"\0\1\0\1"),
        message(b"2") + result(b"\0\0\0\2"),
    )
    assert listed(steps) == [("SELECT a", "(2)")] * 2


@pytest.mark.parametrize(
    ("ending", "origin"),
    [
        ("/*action='buy',file='%2Fsrv%2Fpg.js%3A24%3A7'*/", ("/srv/pg.js", 24, "")),
        ("/*file='a.php',line='3'*/", ("/app/a.php", 3, "")),
        ("/*source_location='m%2Fa.rb%3A4%3Ain+%27Shop%23buy%27'*/", ("/app/m/a.rb", 4, "Shop#buy")),
        ("/*application:Shop,source_location:a.rb:42:in `buy'*/", ("/app/a.rb", 42, "buy")),
        ("/*file='index.php'*/", None),
        ("/*file='a%00:1'*/", None),
        (", '/*source_location:a.rb:1*/'", None),
    ],
)
def test_comment_gives_the_origin(ending, origin):
    data = LOGIN[2] + message(b"Q", f"SELECT a {ending}\0".encode())
    assert Steps(Path("/app")).request(Dialogue(), "app", "db", data, "", (), 0)[-1].origin == origin
