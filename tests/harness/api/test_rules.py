"""No way of writing a rule lets a broken service pass."""

import asyncio
import subprocess
import sys
import time
import unittest
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import httpx
import pytest

from stormcellar import Refused, Scenario, Service, eventually, invariant, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
CALM = {"cluster": "sim", "seed": 1, "time_limit": 0.3, "rate": 30, "faults": []}
CRASHING = CALM | {"time_limit": 1, "faults": ["kill"]}


class Notes(Scenario):
    """Lives inside a node, so that a crash loses all notes."""

    def __init__(self):
        self.notes = {}

    @operation
    def add(self, id):
        self.notes[id] = id
        return id


class Indexes(Notes):
    @invariant
    def kept(self, history):
        for note in history.ok("add"):
            assert self.notes[note.id] == note.id


class IndexesLater(Notes):
    @eventually(within="2s")
    def kept(self, history):
        Indexes.kept(self, history)


class ReadsBack(Notes):
    @operation(note="add", reads=True)
    def kept(self, note):
        return self.notes[note]


class Waits(Notes):
    @invariant
    def kept(self, history):
        while any(note.id not in self.notes for note in history.ok("add")):
            time.sleep(1000)


class RefusesUnknown(Notes):
    @operation(note="add", reads=True)
    def kept(self, note):
        if note not in self.notes:
            raise Refused("expired")

    @invariant
    def is_there(self):
        pass


@pytest.mark.parametrize("kind", [Indexes, IndexesLater, ReadsBack])
def test_rule_that_keeps_raising(kind):
    result = run(kind, **CRASHING, shrink=kind is not IndexesLater)
    assert (result.status, result.cause.kinds) == ("invalid", ("kept kept raising KeyError",)), result.text
    assert "self.notes[note" in result.text
    if result.smallest:
        assert sum(op.f == "add" and op.type == "invoke" for op in result.smallest.history) == 1


def test_rule_that_keeps_timing_out():
    result = run(Waits, **CRASHING, op_timeout=1)
    assert (result.status, result.cause.kinds) == ("invalid", ("kept never finished",)), result.text


class RecoversSlowly(Notes):
    since = None

    @eventually(within="1s")
    def responds(self):
        self.since = self.since or time.monotonic()
        if time.monotonic() - self.since < 5:
            raise ConnectionResetError


@pytest.mark.parametrize(
    ("kind", "options"), [(Indexes, CALM), (RefusesUnknown, CRASHING), (RecoversSlowly, CALM)]
)
def test_passing_errors_are_valid(kind, options):
    result = run(kind, **options)
    assert result, result.text


async def fail_later():
    assert not "failed"


class ReturnsFalse(Notes):
    @invariant
    def rule(self):
        return not self.notes


class InTaskGroup(Notes):
    @invariant
    async def rule(self):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail_later())


class WithTypoInMessage(Notes):
    @invariant
    def rule(self):
        assert not self.notes, self.nodes


class WithPytestFail(Notes):
    @invariant
    def rule(self):
        pytest.fail("wrong")


class WithPytestRaises(Notes):
    @invariant
    def rule(self):
        with pytest.raises(KeyError):
            pass


class WithUnittest(Notes):
    @invariant
    def rule(self):
        unittest.TestCase().assertFalse(self.notes)  # noqa: PT009


class Overriding(ReturnsFalse):
    def rule(self, history):
        assert not history.ok("add")


@pytest.mark.parametrize(
    "kind",
    [
        ReturnsFalse,
        InTaskGroup,
        WithTypoInMessage,
        WithPytestFail,
        WithPytestRaises,
        WithUnittest,
        Overriding,
    ],
)
def test_counts_as_failed_assertion(kind):
    result = run(kind, **CALM)
    assert (result.status, result.cause.kinds) == ("invalid", ("rule",)), result.text
    (failed, *_) = [op for op in result.history if op.assertion]
    assert (failed.type, Path(failed.assertion.place.partition(":")[0]).name) == ("fail", "test_rules.py")


class Forgetting(Notes):
    @invariant
    def rule(self):
        fail_later()


class ForgettingInAsync(Notes):
    @invariant
    async def rule(self):
        self.unused = fail_later() is None


@pytest.mark.parametrize("kind", [Forgetting, ForgettingInAsync])
def test_missing_await_is_refused(kind):
    result = run(kind, **CALM)
    assert "never awaited the coroutine fail_later" in result.failures[0]


OPTIMIZED = """
from stormcellar import Scenario, operation, run

class Checks(Scenario):
    @operation
    def check(self):
        assert False

if __name__ == "__main__":
    print(run(Checks, cluster="local", faults=[], time_limit=0.1, min_operations=2).failures[0])
"""


def test_optimized_python_is_refused(tmp_path):
    """Optimized Python compiles every module again, so the node shares the result with its parent."""
    Path("checks.py").write_text(OPTIMIZED)
    env = {"PYTHONOPTIMIZE": "1", "PYTHONPYCACHEPREFIX": str(tmp_path / "compiled")}
    done = subprocess.run([sys.executable, "checks.py"], env=env, capture_output=True, text=True, check=False)
    assert "PYTHONOPTIMIZE" in done.stdout, done.stderr


@pytest.mark.parametrize(("holds_for", "status"), [("1s", "valid"), ("10s", "invalid")])
def test_late_duplicate_needs_patience(holds_for, status):
    class Redelivers(Notes):
        since = None

        @eventually(within="2s", holds_for=holds_for)
        def once(self):
            self.since = self.since or time.monotonic()
            assert time.monotonic() - self.since < 5

    assert run(Redelivers, **CALM).status == status


SERVER = """
import http.server, sys, traceback
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            status = 1 // (int(self.path[1:] or 1) % 3) * 0 + 200
        except ZeroDivisionError:
            traceback.print_exc()
            status = int(sys.argv[2])
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()
http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


def failing_with(status):
    Path("server.py").write_text(SERVER)
    return Service([sys.executable, "server.py", "{port}", str(status)], nodes=1)


class WithUrllib(Scenario):
    @operation
    def ask(self, node, id):
        try:
            urlopen(f"{node.url}/{id}").close()
        except HTTPError:
            raise Refused from None


class WithHttpx(Scenario):
    @operation
    def ask(self, node, id):
        httpx.get(f"{node.url}/{id}")


class WithAsyncHttpx(Scenario):
    @operation
    async def ask(self, node, id):
        async with httpx.AsyncClient() as client:
            await client.get(f"{node.url}/{id}")


@pytest.mark.parametrize("kind", [WithUrllib, WithHttpx, WithAsyncHttpx])
def test_500_without_faults(kind):
    result = run(failing_with(500), kind, **CALM)
    assert str(result.cause) == "http-errors: ask"
    assert "ZeroDivisionError" in result.verdict.summary


@pytest.mark.parametrize(("status", "allowed"), [(500, [500]), (500, ["ZeroDivisionError"]), (503, [])])
def test_allowed_server_error(status, allowed):
    result = run(failing_with(status), WithUrllib, **CALM, allow_errors=allowed)
    assert result, result.text


class TwoAssertions(Scenario):
    @operation
    def first(self):
        assert 1 == 2

    @operation
    def second(self):
        assert 3 == 4


class TwoExceptions(Scenario):
    @operation
    def first(self):
        raise KeyError("first")

    @operation
    def second(self):
        raise OverflowError("second")

    @operation
    def third(self):
        pass


class TwoServerErrors(Scenario):
    @operation
    def first(self, node):
        httpx.get(f"{node.url}/578001")

    @operation
    def second(self, node):
        httpx.get(f"{node.url}/578001")


@pytest.mark.parametrize("accepted", ["first", "second"])
@pytest.mark.parametrize("kind", [TwoAssertions, TwoExceptions, TwoServerErrors])
def test_accepting_one_violation_keeps_the_other(kind, accepted):
    arguments = (failing_with(500), kind) if kind is TwoServerErrors else (kind,)
    result = run(*arguments, **CALM, forbid_errors=["KeyError", "OverflowError"], accept=[accepted])
    assert result.status == "invalid", result.text
    assert ({"first", "second"} - {accepted}).pop() in result.verdict.summary


def test_accepting_every_violation():
    result = run(TwoAssertions, **CALM, accept=["first", "second"])
    assert result.status == "valid", result.text
