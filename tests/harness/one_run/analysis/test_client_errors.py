"""Exceptions of a client as notes and failures of its run."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar.checkers.formats import read_history, write_jsonl
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.stats import client_exceptions
from stormcellar.harness.cli import main
from stormcellar.harness.core.interfaces.calls import RETURNED_FALSE
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis.client_errors import SENTENCES_MAX, client_errors, hidden_errors

BUG = "exception: KeyError: 'value' (client.py, line 12)"
REFUSAL = "refusal: lib.ReadOnlyError: READONLY (client.py, line 9)"


def history(*ended, f="write"):
    """One operation a second: the errors with which they ended, None for those that did not."""
    events = []
    for second, error in enumerate(ended):
        asked = Op(time=second * 10**9, process=0, f=f)
        kind = "ok" if error is None else "info"
        events += [asked, Op(time=asked.time + 1, process=0, type=kind, f=f, error=error)]
    return events


def fault(from_s, to_s):
    return FaultEntry("kill", "kill", {}, from_s, from_s, True, "", to_s)


def test_exceptions_are_counted_by_place():
    events = history(BUG, None, BUG.replace("'value'", "'held' (1, 2)"), REFUSAL, BUG.replace("12", "13"))
    first, *others = client_exceptions([*events, *history(BUG, f="read")])
    assert (first.type, first.message, first.file, first.line) == ("KeyError", "'value'", "client.py", 12)
    assert (first.count, first.operations) == (3, {"write": 2, "read": 1})
    assert [(each.line, each.refusal, each.count) for each in others] == [(9, True, 1), (13, False, 1)]


def test_place_may_be_unknown():
    (found,) = client_exceptions(history("exception: TypeError: read() takes 1 argument (2 given)"))
    assert (found.type, found.file, found.line) == ("TypeError", None, 0)
    assert found.message.endswith("(2 given)")


@pytest.mark.parametrize(
    ("ended", "faults", "failures", "notes"),
    [
        ([None, None, "ConnectionError: reset"], [], 0, 0),
        ([None, BUG], [], 0, 1),
        ([None, BUG, BUG], [], 1, 0),
        ([None, REFUSAL, REFUSAL], [], 0, 1),
        ([None, *[BUG] * 9, None], [fault(0.5, 9.1)], 0, 1),
        ([None, *[BUG] * 9], [fault(0.5, None)], 0, 1),
        ([None, *[BUG] * 9], [fault(0.5, 2), fault(1.5, 6)], 1, 0),
        ([None, *[BUG] * 9, None], [fault(0.5, 2)], 0, 1),
        ([None, None, None, None, *[BUG] * 9, None], [fault(0.5, 2)], 1, 0),
        ([BUG, BUG, *["ConnectionError: reset"] * 9, None], [fault(1.5, 20)], 1, 0),
        ([*[None] * 5, *[BUG] * 9], [fault(4.5, 11)], 1, 0),
        ([*[None] * 20, *[BUG] * 30], [fault(19.5, 47.5)], 0, 1),
    ],
)
def test_run_fails_when_bugs_dominate(ended, faults, failures, notes):
    events = [*history(*ended), *history(None, None, f="read"), Op(process=NEMESIS, f="kill")]
    found = client_errors(events, faults, "raise Refused")
    assert (len(found.failures), len(found.notes)) == (failures, notes)
    for sentence in (*found.failures, *found.notes):
        assert f"{ended.count(BUG) + ended.count(REFUSAL)} of {len(ended)} write" in sentence
        assert "(client.py, line " in sentence
        assert ("raise Refused" in sentence) == (REFUSAL in ended)


@pytest.mark.parametrize(("later", "failures", "notes"), [(None, 0, 1), (BUG, 1, 0)])
def test_first_election_breaks_no_client(later, failures, notes):
    found = client_errors(history(BUG, BUG, later, later, later), [fault(2.5, 9)], "raise Refused")
    assert (len(found.failures), len(found.notes)) == (failures, notes)


@pytest.mark.parametrize(("last", "failures"), [(None, 0), (BUG, 1)])
def test_each_node_recovers_by_itself(last, failures):
    quick = [replace(op, node="n1", process=1) for op in history(None, BUG, BUG, None, None)]
    slow = [replace(op, node="n2") for op in history(None, *[BUG] * 20, last)]
    events = sorted([*quick, *slow], key=lambda op: op.time)
    assert len(client_errors(events, [fault(0.5, 2)], "raise Refused").failures) == failures


@pytest.mark.parametrize(
    ("first", "error", "faults", "may_be_system"),
    [
        (None, BUG, [fault(0.5, 2)], True),
        (None, BUG, [], False),
        (BUG, BUG, [fault(0.5, 2)], False),
        (None, BUG.replace("KeyError", "NameError"), [fault(0.5, 2)], False),
    ],
)
def test_client_alone_is_blamed_with_evidence(first, error, faults, may_be_system):
    [failure] = client_errors(history(first, *[error] * 9), faults, "").failures
    assert ("has not recovered" in failure) == may_be_system


def test_exception_without_a_message():
    [note] = client_errors(history(None, "exception: lib.Error:  (client.py, line 12)"), [], "").notes
    assert note.endswith("ended in lib.Error (client.py, line 12)")


def test_operation_sent_during_fault_is_not_calm():
    sent = Op(time=2 * 10**9, process=1, f="write")
    events = [*history(None), sent, replace(sent, time=9 * 10**9, type="info", error=BUG)]
    events += [replace(op, process=2) for op in events[2:]]
    assert not client_errors(events, [fault(1, 3)], "raise Refused").failures


def test_waiting_for_leader_breaks_no_client():
    """These operations were sent before the first success, and ended just after it."""
    waiting = [Op(time=0, process=process, f="write") for process in (1, 2)]
    ended = [replace(op, time=2, type="info", error=BUG) for op in waiting]
    assert not client_errors([*waiting, *history(None), *ended], [], "raise Refused").failures


@pytest.mark.parametrize(
    ("message", "failures"), [("Timeout", 0), ("request timed out", 0), ("timeout must be a number", 1)]
)
def test_librarys_timeout_is_only_noted(message, failures):
    error = f"exception: lib.Error: {message} (client.py, line 12)"
    found = client_errors(history(None, error, error), [], "raise Refused")
    assert (len(found.failures), len(found.notes)) == (failures, 1 - failures)


@pytest.mark.parametrize(
    ("via", "next_fault_s", "is_noted"),
    [(None, 9, True), ("n1", 9, True), ("n2", 9, False), (None, 3, False)],
)
def test_success_at_a_node_that_was_killed(via, next_fault_s, is_noted):
    events = [
        Op(time=1, process=NEMESIS, f="kill"),
        Op(time=2 * 10**9, process=NEMESIS, type="info", f="kill"),
        Op(time=next_fault_s * 10**9, process=NEMESIS, f="start"),
        Op(time=2 * 10**9 + 1, process=0, f="read", node="n1"),
        Op(time=4 * 10**9, process=0, type="ok", f="read", node="n1", via=via),
    ]
    killed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1, 2.0, True, "", 10)
    found = hidden_errors(sorted(events, key=lambda op: op.time), [killed])
    assert [" n1 " in note and ": 1; " in note for note in found] == [True] * is_noted
    events[1] = replace(events[1], value={"nodes": ["n1"], "restarting": ["n1"]})
    assert hidden_errors(sorted(events, key=lambda op: op.time), [killed]) == []


def test_changes_that_returned_false():
    done = [replace(op, error=RETURNED_FALSE) if op.type == "ok" else op for op in history(None, None)]
    found = client_errors(done, [], "")
    assert (len(found.failures), len(found.notes)) == (0, 1)


@pytest.mark.parametrize(("values", "notes"), [((None, None), 1), ((None, 0), 0)])
def test_reads_that_return_nothing(values, notes):
    events = [replace(op, value=1) for op in history(None)]
    for second, value in enumerate(values, start=1):
        asked = Op(time=second * 10**9, process=0, f="read")
        events += [asked, Op(time=asked.time + 1, process=0, type="ok", f="read", value=value)]
    found = client_errors(events, [], "")
    assert (len(found.failures), len(found.notes)) == (0, notes)


NO_VALUE = "no value: urllib.error.HTTPError: HTTP Error 404: Not Found (client.py, line 7)"


@pytest.mark.parametrize(
    ("reads", "faults", "failures", "notes"),
    [
        ([NO_VALUE, NO_VALUE], [], 1, 0),
        ([NO_VALUE, NO_VALUE], [fault(5, 6)], 1, 0),
        ([NO_VALUE, None], [], 0, 1),
        ([NO_VALUE, NO_VALUE], [fault(0.5, 2)], 0, 1),
        ([NO_VALUE, NO_VALUE], [fault(-2, -1)], 1, 0),
        ([NO_VALUE, NO_VALUE], [fault(-2, 0.5)], 0, 1),
    ],
)
def test_client_that_never_finds_value(reads, faults, failures, notes):
    ended = [replace(op, type="ok") if op.error else op for op in history(*reads, f="read")]
    later = [replace(op, time=op.time + 10**9) for op in ended]
    writes = [replace(op, value=1) for op in history(None)]
    found = client_errors([*writes, *later], faults, "raise Refused")
    assert (len(found.failures), len(found.notes)) == (failures, notes)
    assert "raise Refused" not in str(found)


def test_missing_key_before_any_write():
    reads = [replace(op, type="ok") if op.error else op for op in history(NO_VALUE, NO_VALUE, f="read")]
    assert client_errors([*reads, *history(None)], [], "raise Refused").failures == []


def test_one_ambiguous_result_fails_run():
    error = "exception: stormcellar.harness.core.interfaces.calls.AmbiguousResult: cas returned 0 and True"
    found = client_errors(history(*[None] * 50, error, f="cas"), [], "raise Refused")
    assert (len(found.failures), found.notes) == (1, [])


SLOW = "no connection to n1 within 0.9 s: raise --op-timeout"
LATE = "50 calls go on after their timeout: set a timeout in the client"


@pytest.mark.parametrize(
    ("ended", "faults", "notes"),
    [
        ([None, SLOW, SLOW], [], 1),
        ([*[None] * 200, SLOW], [], 0),
        ([None, SLOW, SLOW, None], [fault(0.5, 4)], 0),
        ([*[None] * 20, LATE], [fault(0.5, 40)], 1),
    ],
)
def test_notes_name_unsuitable_timeouts(ended, faults, notes):
    found = client_errors(history(*ended), faults, "raise Refused")
    assert (found.failures, len(found.notes)) == ([], notes)


def test_refused_reads_are_noted():
    reads = [replace(op, type="fail") if op.error else op for op in history("refused", None, f="read")]
    (note,) = client_errors(reads, [], "raise Refused").notes
    assert note.startswith("1 of 2 read")
    assert "raise Refused" not in note


def test_failure_is_kept_among_notes():
    many = [BUG.replace("12", str(line)) for line in range(20, 40)]
    reads = [None, *many, *many] * 2 + [None] * 100
    found = client_errors([*history(BUG), *history(*reads, f="read")], [], "raise Refused")
    assert len(found.failures) == 1
    assert len(found.notes) == SENTENCES_MAX + 1


def test_broken_client_fails_command(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    assert main(["run", "--seed", "1", "--time-limit", "2", "--faults", "none", "--json"]) == 0
    (run,) = Path("runs/register").iterdir()
    recorded = read_history(run / "history.jsonl")
    broken = [
        replace(op, type="info", error=BUG) if op.type == "ok" and op.f == "cas" else op for op in recorded
    ]
    write_jsonl(broken, run / "history.jsonl")
    capfd.readouterr()
    for _ in range(2):  # the second time, the failure is also among the results that were kept
        assert main(["analyze", str(run), "--json", "--junit", "j.xml"]) == 255
        told = json.loads(capfd.readouterr().out)
        assert told["status"] == "failed"
        assert len(told["failures"]) == 1
        assert "KeyError: 'value' (client.py, line 12)" in told["failures"][0]
        (stats,) = [part for part in told["verdict"]["parts"] if part["checker"] == "stats"]
        assert [each["line"] for each in stats["details"]["exceptions"]] == [12]
        for file in (run / "report.html", Path("j.xml")):
            assert "(client.py, line 12)" in file.read_text()


def test_forbidden_exception_is_a_violation():
    found = client_errors(history(BUG, BUG), [], "", forbidden=["KeyError"])
    assert (found.violation.kinds, found.failures) == (("KeyError",), [])
    found = client_errors(history(BUG, BUG), [], "", forbidden=["ValueError"])
    assert found.violation is None
    assert found.failures


def test_error_of_node_comes_first():
    [failure] = client_errors(history(BUG, BUG), [], "", of_nodes=["AttributeError at n1"]).failures
    assert failure.index("AttributeError") < failure.index("KeyError")
    assert "the client is broken" not in failure


@pytest.mark.parametrize("error", [REFUSAL, "refused"])
def test_failed_read_gets_no_none(error):
    reads = [replace(op, type="fail") if op.error else op for op in history(error, None, f="read")]
    (note,) = client_errors(reads, [], "raise Refused").notes
    assert "None" not in note
