"""Classification of client exceptions. Libraries are imitated by the names, codes and causes of theirs."""

import json
import re

import pytest
import trio

from stormcellar.checkers.stats import EXCEPTION_PREFIX, REFUSAL_PREFIX
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.core.runner.client_exceptions import recorded

KINDS = {}


def library(name, base=Exception, **attributes):
    """The exception of a library, by its name."""
    return KINDS.setdefault(name, type(name, (base,), {"__module__": "lib.errors", **attributes}))


def raising(error, cause=None):
    def client():
        raise error from cause

    return client


def chained(error, other):
    """`error` is raised while `other` is handled, in the same function."""

    def client():
        try:
            raise other
        except type(other):
            raise error  # noqa: B904

    return client


def redis_like():
    try:
        raise ConnectionResetError(104, "reset")
    except OSError:
        raise library("Broken")("the socket is gone")  # noqa: B904


def retries_in_the_handler():
    """An exception raised in a function that an `except` block calls has no relation to the handled one."""
    connections = {}
    try:
        connections["n1"]
    except KeyError:
        raising(Lost("it hung up"))()


def mistaken_handler():
    try:
        raise ConnectionResetError(104, "reset")
    except OSError:
        undefined  # noqa: B018, F821


def told(client):
    """The prefix, and the recorded text."""
    try:
        client()
    except BaseException as error:
        text = recorded(error)
        return "".join(mark for mark in (EXCEPTION_PREFIX, REFUSAL_PREFIX) if text.startswith(mark)), text
    raise AssertionError("it raised nothing")


def group(*errors):
    return ExceptionGroup("in a nursery", errors)


DATABASE = library("DatabaseError")
OPERATIONAL = library("OperationalError", DATABASE)


@pytest.mark.parametrize(
    "client",
    [
        raising(ConnectionResetError(104, "reset")),
        raising(TimeoutError("timed out")),
        raising(EOFError()),
        raising(trio.BrokenResourceError()),
        raising(library("ConnectionError")("closed by server")),
        raising(library("ReadTimeout")("no answer")),
        raising(library("ServerSelectionTimeoutError")("no primary")),
        raising(OPERATIONAL("server closed the connection unexpectedly")),
        raising(OPERATIONAL(2013, "Lost connection to MySQL server during query")),
        raising(library("NetworkError", DATABASE, code=104)(104, "Connection reset by peer")),
        raising(library("ReadTimeoutError", OPERATIONAL)(3024, "no response")),
        raising(library("AdminShutdown", OPERATIONAL, pgcode="57P01")("terminating connection")),
        raising(library("HTTPStatusError", response=library("Response", status_code=503))("unavailable")),
        raising(library("RpcError", code=lambda self: "StatusCode.UNAVAILABLE")("failed to connect")),
        raising(RuntimeError("all attempts failed"), ConnectionResetError(104, "reset")),
        chained(RuntimeError("all attempts failed"), ConnectionResetError(104, "reset")),
        redis_like,
        retries_in_the_handler,
        raising(Lost("it hung up")),
        chained(Lost("no answer in time"), trio.TooSlowError()),
        chained(Lost("after a redirect"), NotSent("refused")),
        chained(NotSent("refused"), ConnectionRefusedError(111, "refused")),
        raising(group(ConnectionResetError(104, "reset"), trio.EndOfChannel())),
    ],
)
def test_io_errors_are_no_bugs(client):
    assert told(client)[0] == ""


@pytest.mark.parametrize(
    ("client", "kind"),
    [
        (raising(library("SerializationFailure", OPERATIONAL, pgcode="40001")("concurrent")), None),
        (raising(library("ReadOnlySqlTransaction", DATABASE, sqlstate="25006")("read-only")), None),
        (raising(library("ReadOnlyError", library("ResponseError"))("READONLY You can't write")), None),
        (raising(OPERATIONAL(1213, "Deadlock found when trying to get lock")), None),
        (raising(library("HTTPError", OSError, code=412)("precondition failed")), None),
        (
            raising(library("AbortedError", code=lambda self: "StatusCode.ABORTED")("too much contention")),
            None,
        ),
        (
            raising(library("OrmError")("in sql"), KINDS["SerializationFailure"]("concurrent")),
            "SerializationFailure",
        ),
        (chained(Lost("concurrent"), KINDS["SerializationFailure"]("concurrent")), "SerializationFailure"),
    ],
)
def test_untranslated_refusals_are_marked(client, kind):
    mark, text = told(client)
    assert mark == REFUSAL_PREFIX, text
    assert kind is None or f"lib.errors.{kind}: " in text


@pytest.mark.parametrize(
    ("client", "kind"),
    [
        (raising(KeyError("value")), "KeyError"),
        (raising(AssertionError()), "AssertionError"),
        (lambda: json.loads("<html>"), "json.decoder.JSONDecodeError"),
        (raising(library("DataError")("invalid input of type NoneType")), "lib.errors.DataError"),
        (raising(type("MissingSchema", (OSError, ValueError), {})("no scheme")), None),
        (mistaken_handler, "NameError"),
        (chained(Lost("'value'"), KeyError("value")), "KeyError"),
        (raising(Lost("'value'"), KeyError("value")), "KeyError"),
        (raising(RuntimeError("cannot decode"), KeyError("value")), "RuntimeError"),
        (chained(RuntimeError("cannot decode"), KeyError("value")), "KeyError"),
        (raising(group(ConnectionResetError(104, "reset"), group(KeyError("value")))), "KeyError"),
        (chained(Lost("a task failed"), group(KeyError("value"))), "KeyError"),
    ],
)
def test_everything_else_is_bug(client, kind):
    mark, text = told(client)
    assert mark == EXCEPTION_PREFIX, text
    assert kind is None or text.startswith(f"{EXCEPTION_PREFIX}{kind}: ")


def test_bug_names_innermost_client_line(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "adapter.py").write_text("import json\n\n\ndef read(text):\n    return json.loads(text)\n")
    monkeypatch.syspath_prepend(tmp_path)
    from adapter import read

    _, text = told(lambda: read("{"))
    assert re.fullmatch(r"exception: json.decoder.JSONDecodeError: .* \(adapter.py, line 5\)", text)


def test_errors_are_recorded_in_one_line():
    _, text = told(raising(library("DataError")("a\n  b" + 1000 * "c")))
    assert text.startswith("exception: lib.errors.DataError: a b")
    assert len(text) < 400
