from __future__ import annotations

from typing import Any

import msgspec
import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.cluster import StepStrike
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry, judge, ledger

KILL = RequestedFault("kill", frozenset({"kill"}), frozenset({"start"}))
CUT = RequestedFault("partition", frozenset({"partition"}), frozenset({"heal-partition"}))
ONE = {"target": "one", "nodes": ["n1"]}


def op(second: float, f: str, value: Any = None, error: str | None = None) -> Op:
    return Op(time=round(second * 1e9), process=NEMESIS, type="info", f=f, value=value, error=error)


def saw(bit: bool, detail: str, **chosen: Any) -> dict[str, Any]:
    return {**chosen, "bit": bit, "detail": detail}


def client(second: float) -> Op:
    return Op(time=round(second * 1e9), process=0, type="info", f="kill", value=1)


def test_ledger_of_complete_fault() -> None:
    history = [
        client(0.5),
        op(1, "kill", ONE),
        client(1.2),
        op(1.5, "kill", saw(True, "n1 ended", **ONE)),
        op(4, "start", {"target": "all"}),
        client(4.1),
        op(4.25, "start", saw(True, "n1 serves", target="all")),
    ]
    entries = ledger(history, [CUT, KILL])
    assert entries == [
        FaultEntry("kill", "kill", ONE, 1.0, 1.5, True, "n1 ended; n1 serves", 4.25, None),
    ]
    assert msgspec.json.decode(msgspec.json.encode(entries), type=list[FaultEntry]) == entries


def test_fault_lasts_until_all_its_nodes_run() -> None:
    both = {"target": "minority", "nodes": ["n1", "n2"]}
    history = [op(1, "kill", both), op(1, "kill", saw(True, "ended", **both))]
    for second, nodes in [(2, ["n1", "n3"]), (3, ["n1", "n2", "n3"])]:
        history += [op(second, "start", {"nodes": nodes}), op(second, "start", saw(True, "", nodes=nodes))]
    (entry,) = ledger(history, [KILL])
    assert entry.healed_s == 3.0


@pytest.mark.parametrize(
    ("at_cut", "at_heal", "observed"),
    [(True, True, True), (True, False, True), (False, True, True), (False, False, False)],
)
def test_evidence_found_at_healing(at_cut: bool, at_heal: bool, observed: bool) -> None:
    history = [
        op(1, "partition"),
        op(1, "partition", saw(at_cut, "cut")),
        op(2, "heal-partition"),
        op(2, "heal-partition", saw(at_heal, "dropped")),
    ]
    (entry,) = ledger(history, [CUT])
    assert (entry.observed, entry.healed_s, entry.evidence) == (observed, 2.0, "cut; dropped")


def test_healing_overrules_probes() -> None:
    """A partition between nodes that never talk to each other."""
    history = [
        op(1, "partition"),
        op(1, "partition", saw(True, "probes were dropped")),
        op(2, "heal-partition"),
        op(2, "heal-partition", saw(False, "0 packets", remedy="choose other links")),
    ]
    entries = ledger(history, [CUT])
    assert entries[0].observed is False
    assert judge(entries, [CUT]).status is Status.VACUOUS


def test_choices_of_one_fault_judged_apart() -> None:
    kill = KILL._replace(choices=("kill:one", "kill:leader"))
    history: list[Op] = []
    for second, asked, took_effect in [(1, "kill:one", True), (3, "kill:leader", False)]:
        history += [
            op(second, "kill", {**ONE, "asked": asked}),
            op(second, "kill", saw(took_effect, "", **ONE)),
            op(second + 1, "start"),
            op(second + 1, "start", saw(False, "")),
        ]
    entries = ledger(history, [kill])
    assert [(entry.fault, entry.asked, entry.healed_s) for entry in entries] == [
        ("kill", "kill:one", 2.0),
        ("kill", "kill:leader", 4.0),
    ]
    parts = {part.checker: part.status for part in judge(entries, [kill]).parts}
    assert parts == {"kill:one": Status.VALID, "kill:leader": Status.VACUOUS}


def test_ledger_of_overlapping_faults() -> None:
    history = [
        op(1, "kill", ONE),
        op(1, "kill", saw(True, "a")),
        op(2, "partition"),
        op(2, "partition", saw(True, "b")),
        op(3, "start"),
        op(3, "start", saw(True, "c")),
    ]
    kill, cut = ledger(history, [KILL, CUT])
    assert (kill.healed_s, cut.healed_s) == (3.0, None)
    assert kill.evidence == "a; c"


def test_healing_by_another_fault() -> None:
    bump = RequestedFault("clock", frozenset({"bump"}), frozenset({"reset"}), frozenset({"drift-end"}))
    drift = RequestedFault("drift", frozenset({"drift"}), frozenset({"drift-end"}), frozenset({"reset"}))
    history = [
        *(op(1, "bump"), op(1, "bump", saw(False, "n1 is down"))),
        *(op(2, "drift"), op(2, "drift", saw(False, "not yet"))),
        *(op(3, "drift-end"), op(3, "drift-end", error="n1: gone")),
        *(op(4, "drift-end"), op(4, "drift-end", saw(True, "n1 was wrong"))),
        *(op(5, "reset"), op(5, "reset", saw(True, "n2 was wrong"))),
    ]
    assert [(entry.healed_s, entry.observed, entry.error) for entry in ledger(history, [bump, drift])] == [
        (4.0, False, None),
        (4.0, True, None),
    ]


def test_ledger_of_skipped_injection() -> None:
    history = [
        *(op(1, "kill", ONE), op(1, "kill", saw(True, "n1 ended", **ONE))),
        *(op(2, "kill", ONE), op(2.5, "kill", {**saw(False, "left alone", **ONE), "begun": False})),
        *(op(4, "start"), op(4, "start", saw(True, "n1 serves"))),
    ]
    struck, spared = ledger(history, [KILL])
    assert (struck.observed, struck.healed_s, struck.skipped) == (True, 4.0, False)
    assert spared == FaultEntry("kill", "kill", ONE, 2.0, 2.5, False, "left alone", 2.5, None)
    assert spared.skipped


def test_healing_without_injection() -> None:
    assert ledger([op(1, "start"), op(1, "start", saw(False, "none was down"))], [KILL]) == []


def test_second_healing_is_ignored() -> None:
    history = [
        op(1, "kill", ONE),
        op(1, "kill", saw(False, "nobody there")),
        op(2, "start"),
        op(2, "start", saw(False, "nothing down")),
        op(3, "start"),
        op(3, "start", saw(True, "something else")),
    ]
    (entry,) = ledger(history, [KILL])
    assert (entry.healed_s, entry.observed) == (2.0, False)


def test_healing_of_several_injections() -> None:
    history = [
        *[event for s in (1, 2) for event in (op(s, "kill", ONE), op(s, "kill", saw(True, "gone")))],
        op(3, "start"),
        op(3, "start", saw(True, "back")),
    ]
    assert [entry.healed_s for entry in ledger(history, [KILL])] == [3.0, 3.0]


def test_healing_of_failed_injection() -> None:
    history = [
        op(1, "kill", ONE),
        op(2, "kill", ONE, error="n1 does not answer"),
        op(3, "start"),
        op(3, "start", saw(True, "n1 serves")),
    ]
    (entry,) = ledger(history, [KILL])
    assert (entry.applied_s, entry.healed_s, entry.error) == (None, 3.0, "n1 does not answer")
    assert entry.observed, "something was down, so it did bite"


def test_failed_healing_then_success() -> None:
    history = [
        op(1, "kill", ONE),
        op(1, "kill", saw(True, "gone")),
        op(2, "start"),
        op(3, "start", error="n1 did not start"),
    ]
    (entry,) = ledger(history, [KILL])
    assert (entry.healed_s, entry.error) == (None, "not healed: n1 did not start")
    (entry,) = ledger([*history, op(4, "start"), op(5, "start", saw(True, "back"))], [KILL])
    assert (entry.healed_s, entry.error) == (5.0, None)


def test_run_ends_during_injection() -> None:
    (entry,) = ledger([op(1, "kill", ONE)], [KILL])
    assert (entry.applied_s, entry.observed) == (None, None)
    assert entry.error == "the run ended before it was applied"


def test_ledger_with_lost_completion() -> None:
    history = [
        op(1, "kill", ONE),
        op(2, "partition"),
        op(2, "partition", saw(True, "cut")),
    ]
    kill, cut = ledger(history, [KILL, CUT])
    assert (kill.applied_s, cut.applied_s) == (None, 2.0)


def test_invocations_may_be_recorded_as_such() -> None:
    invocation = msgspec.structs.replace(op(1, "kill", ONE), type="invoke")
    entries = ledger([invocation, invocation, op(2, "kill", saw(True, "gone"))], [KILL])
    assert [entry.applied_s for entry in entries] == [None, 2.0]


def test_completion_without_evidence_shows_nothing() -> None:
    (entry,) = ledger([op(1, "kill", ONE), op(2, "kill", ["n1", "killed"])], [KILL])
    assert (entry.applied_s, entry.observed, entry.evidence) == (2.0, None, "")


def injection(fault: str = "kill", observed: bool | None = True, healed_s: float | None = 2.0) -> FaultEntry:
    return FaultEntry(fault, fault, ONE, 1.0, 1.0, observed, "seen", healed_s)


def test_all_requested_faults_took_effect() -> None:
    verdict = judge([injection(), injection(observed=False), injection("partition")], [KILL, CUT])
    assert verdict.status is Status.VALID
    assert verdict.summary == "kill took effect 1 of 2 times; partition took effect 1 of 1 times"
    assert verdict.parts[0].details == {"injected": 2, "bit": 1, "failed": 0, "unhealed": 0}


REFUSED = FaultEntry("partition", "partition", None, 1.0, error="no route")


@pytest.mark.parametrize(
    ("entries", "reason", "remedy"),
    [
        ([], "was never injected", "--time-limit"),
        (
            [injection("partition", observed=False)],
            "never took effect in 1 injections (the last: seen)",
            "fewer",
        ),
        ([injection("partition", observed=None), REFUSED], "never took effect in 2 injections", "fewer"),
        ([REFUSED, REFUSED], "was refused 2 times (the last: no route)", "correct that first"),
    ],
)
def test_verdict_names_vacuous_fault_first(entries: list[FaultEntry], reason: str, remedy: str) -> None:
    verdict = judge([injection(), *entries], [KILL, CUT])
    assert verdict.status is Status.VACUOUS
    assert [part.status for part in verdict.parts] == [Status.VALID, Status.VACUOUS]
    without_effect, kill = verdict.summary.split("; ")
    assert without_effect.startswith(f"partition {reason}")
    assert remedy in without_effect
    assert kill == "kill took effect 1 of 1 times"


def test_known_remedy_replaces_advice() -> None:
    history = [op(1, "kill", ONE), op(2, "kill", {**ONE, "bit": False, "detail": "", "remedy": "add data"})]
    entries = ledger(history, [KILL])
    assert (entries[0].value, entries[0].remedy) == (ONE, "add data")
    assert judge(entries, [KILL]).summary.endswith(": add data, 1 left unhealed")


def test_summary_with_unhealed_fault() -> None:
    verdict = judge([injection(), injection(healed_s=None)], [KILL])
    assert verdict.status is Status.VALID
    assert verdict.summary == "kill took effect 2 of 2 times, 1 left unhealed"


def test_verdict_without_faults() -> None:
    verdict = judge([], [])
    assert (verdict.status, verdict.summary) == (Status.VALID, "no faults were asked for")


def test_ledger_has_nodes_of_role() -> None:
    drawn = {"target": "primary", "seed": 5}
    struck = {"target": "primary", "nodes": ["n4"]}
    (hit,) = ledger([op(1, "kill", drawn), op(2, "kill", saw(True, "n4 ended", **struck))], [KILL])
    assert hit.value == struck
    (missed,) = ledger([op(1, "kill", drawn), op(2, "kill", drawn, error="nobody is primary")], [KILL])
    assert (missed.value, missed.applied_s) == (drawn, None)
    (stuck,) = ledger([op(1, "kill", drawn), op(2, "kill", struck, error="n4 does not end")], [KILL])
    assert (stuck.value, stuck.applied_s) == (struck, None)


@pytest.mark.parametrize(
    ("strike", "ending"),
    [
        (StepStrike("n1", "sync.db", "crash-after", 1.5), "perhaps because n1 was hit just after sync.db"),
        (StepStrike("n2", "sync.db", "crash-after", 1.5), "correct that first"),
    ],
)
def test_failed_fault_names_the_strike(strike: StepStrike, ending: str) -> None:
    armed = FaultEntry("step", "step", None, 0.5, strikes=(strike,))
    failed = FaultEntry("kill", "kill", ONE, 1.0, error="connection closed")
    verdict = judge([armed, failed], [KILL])
    assert verdict.status is Status.VACUOUS
    assert verdict.summary.endswith(ending)
