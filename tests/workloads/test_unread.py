"""A run is only valid once every key has been read back, whatever its workload."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import replace as with_fields
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import DUMP, EXECUTE
from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.models import CasRegister, FifoQueue, Set
from stormcellar.checkers.unread import find_unread, found_empty_by, key_changed_by
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.harness.core.generators import clients
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator, Wrapper
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.run import RecordedRun, execute
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.client_functions import NamedOperations
from stormcellar.workloads.by_name import WORKLOADS, Expected
from stormcellar.workloads.dumps import DumpsWorkload
from stormcellar.workloads.queue import QueueWorkload
from tests.support import stores
from tests.support.seeds import seeds
from tests.support.simulate import simulate
from tests.support.simulated_runs import short_plan

CUTS = 12
SECOND = 1_000_000_000
WEAK = ("kv", "set", "set-full", "counter", "cart")
OF_STORE = [
    *[(name, "linearizable") for name in stores.WORKLOADS if name != "lock"],
    *[(name, "one") for name in WEAK],
]
EXPECTED = Expected("linearizable", 3, 60, "serializable", True, True, quorums=False)
ANSWERS = {"stream-txn": [["poll", {}]], FifoQueue.name: None}
"""What the final operations return, where their generator looks at it."""


class Played:
    """A run of the simulated store with a fault. Its final operations begin at `healed`."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        self.plan, self.pieces, self.run_dir = plan, catalog.assemble(plan), RunDir(folder)
        self.recorded = execute(plan, self.pieces, self.run_dir)
        self.history = list(self.recorded.history)
        self.healed = 1 + max(place for place, op in enumerate(self.history) if op.process == NEMESIS)

    def judge(self, recorded: RecordedRun, plan: Plan | None = None) -> Verdict:
        pieces = self.pieces
        return analyze(plan or self.plan, pieces.workload, pieces.requested, recorded, self.run_dir).verdict

    def killed_at(self, end: int) -> Verdict:
        """As `harness analyze` sees a run that has left no results."""
        return self.judge(RecordedRun(self.history[:end]))


def played(name: str, level: str, seed: int, folder: Path) -> Played:
    given = {"faults": ("partition",), "time_limit_s": 3.0, "fault_interval_s": 1.0, "seed": seed}
    return Played(short_plan(workload=name, level=level, **given), folder)


def unread_in(verdict: Verdict) -> Verdict | None:
    return next((part for part in verdict.parts if part.checker == "unread"), None)


def subject(op: Op) -> str:
    """What a final operation asks for."""
    return repr((op.key, op.value if op.key is None else None))


def failing(history: Sequence[Op], since: int, fails: Callable[[Op], bool]) -> list[Op]:
    changed = list(history)
    for each in pair(history):
        if each.start >= since and each.end is not None and fails(each.invoke):
            changed[each.end] = replace(history[each.end], type="fail", value=each.invoke.value, error="down")
    return changed


def assert_unknown(verdict: Verdict) -> int:
    """Returns the number of unread keys. The store also promises availability, which failed reads break."""
    unread = unread_in(verdict)
    assert unread is not None, verdict.summary
    of_data = [part.status for part in verdict.parts if part.checker != "availability"]
    assert worst(of_data) is Status.UNKNOWN, verdict.summary
    assert f"{unread.details['unread']:,} of {unread.details['keys']:,} " in unread.summary
    assert not [part.summary for part in verdict.parts if "read all" in part.summary.split("no client")[0]]
    return int(unread.details["unread"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(("name", "level"), OF_STORE)
def test_unread_keys_are_unknown(name: str, level: str, seed: int, tmp_path: Path) -> None:
    run, chance = played(name, level, seed, tmp_path), random.Random(seed)
    whole = run.judge(run.recorded)
    assert whole.status in (Status.VALID, Status.VACUOUS), whole.summary

    operations = pair(run.history)
    changes = [each for each in operations if each.outcome == "ok" and each.f not in ("read", "copies")]
    reads = [each for each in operations if each.start >= run.healed and each.outcome == "ok"]
    first_answer = min(each.end for each in reads if each.f not in ("copies", "watch"))
    fault = max(place for place, op in enumerate(run.history[: run.healed - 2]) if op.process == NEMESIS)
    for end in (fault + 1, *chance.choices(range(run.healed, first_answer + 1), k=CUTS // 3)):
        if any(each.end < end and not run.pieces.workload.is_read_only(each.invoke) for each in changes):
            assert_unknown(run.killed_at(end))

    counts = []
    for end in sorted(chance.choices(range(run.healed, len(run.history)), k=CUTS)):
        verdict = run.killed_at(end)
        if unread_in(verdict):
            counts.append(assert_unknown(verdict))
    assert name == "queue" or level == "one" or counts == sorted(counts, reverse=True)

    for end in chance.choices(range(1, run.healed), k=CUTS):
        if unread_in(verdict := run.killed_at(end)):
            assert_unknown(verdict)

    # A key that is unread right after the faults must stay so if all its final reads fail.
    key = chance.choice(unread_in(run.killed_at(run.healed)).details["examples"])

    def touches(op: Op) -> bool:
        keys = run.pieces.workload.keys(op)
        return op.f != "copies" and (key in keys or bool(op.key and key.startswith(op.key)))

    failed = failing(run.history, run.healed, touches)
    if name in ("revisions", "queue", "incr", "unique-ids"):  # later operations show what these have changed
        failed = failing(run.history, run.healed, lambda op: True)
    assert_unknown(run.judge(with_fields(run.recorded, history=failed)))


def test_registers_are_counted_exactly(tmp_path: Path) -> None:
    run = played("register", "linearizable", 1, tmp_path)
    operations = pair(run.history)
    written = {each.key for each in operations if each.f != "read" and each.outcome != "fail"}
    for end in range(run.healed, len(run.history), 7):
        done = [each for each in operations if each.start >= run.healed and each.end < end]
        missing = written - {each.key for each in done if each.outcome == "ok"}
        verdict = run.killed_at(end)
        assert (assert_unknown(verdict) if unread_in(verdict) else 0) == len(missing)


def test_schedule_needs_no_final_reads(tmp_path: Path) -> None:
    run = played("register", "linearizable", 1, tmp_path)
    recorded = RecordedRun(run.history[: run.healed], is_replay=True)
    verdict = run.judge(recorded)
    assert verdict.status is not Status.UNKNOWN
    assert_unknown(run.judge(with_fields(recorded, interrupted_s=1.0)))


class Answered(Wrapper, frozen=True):
    """Lets its child see this value in each completion."""

    value: object

    def update(self, ctx: Context, event: Op) -> Generator:
        return super().update(ctx, replace(event, value=self.value) if event.type == "ok" else event)


def answered(workload: Workload, before: list[Op], value: object) -> list[Op]:
    """The history with final operations that all return this value."""
    final = Answered(workload.final_generator(before), value)
    events = simulate(clients(final), lambda op: (SECOND // 100, "ok"), 3, ops_max=5000)
    return [*before, *[replace(op, value=value) if op.type == "ok" else op for op in events]]


def count_unread(workload: Workload, history: Sequence[Op]) -> int:
    unread = workload.unread(history)
    return 0 if unread is None else len(unread.keys)


def stormy(workload: Workload) -> list[Op]:
    events = simulate(clients(workload.generator(1)), lambda op: (1, "info"), concurrency=3, ops_max=60)
    return [*events, *[Op(process=NEMESIS, type="info", f="heal")] * 2]


def without_store() -> dict[str, Workload]:
    names = ("stream-txn", "lin-kv", "g-set", "broadcast", "pn-counter", "g-counter", "kafka")
    made = {name: WORKLOADS[name].make(EXPECTED, WORKLOADS[name].ways[0]) for name in names}
    made["lagging"] = WORKLOADS["txn-list-append"].make(EXPECTED, WORKLOADS["txn-list-append"].ways[0])
    for model, methods in (
        (CasRegister(), ("read", "write")),
        (Set(), ("add", "contains")),
        (FifoQueue(), ("enqueue", "dequeue")),
    ):
        made[model.name] = NamedOperations({f: f for f in methods}, model, None)
    return made


@pytest.mark.parametrize("name", without_store())
def test_other_workloads_count_unread_keys(name: str) -> None:
    workload = without_store()[name]
    before = stormy(workload)
    history = answered(workload, before, ANSWERS.get(name, {}))
    counts = [count_unread(workload, history[:end]) for end in range(len(before), len(history) + 1)]
    assert counts[0] > counts[-1] == 0
    assert counts == sorted(counts, reverse=True)
    assert count_unread(workload, failing(history, len(before), lambda op: True)) == counts[0]


def test_resting_namespaces_need_another_dump() -> None:
    def done(f: str, key: str) -> list[Op]:
        return [Op(process=0, type=kind, f=f, key=key, value={}) for kind in ("invoke", "ok")]

    filled = [event for key in "ab" for f in (EXECUTE, DUMP) for event in done(f, key)]
    history = [*filled, Op(process=NEMESIS, type="info", f="kill"), *done(DUMP, "a"), *done(DUMP, "b")]
    assert [count_unread(DumpsWorkload(), history[:end]) for end in (8, 9, 11, 13)] == [0, 2, 1, 0]


def test_final_operations_come_with_a_count() -> None:
    for name, kind in WORKLOADS.items():
        for way in kind.ways:
            workload = type(kind.make(EXPECTED, way))
            if workload.final_generator is not Workload.final_generator:
                assert workload.unread is not Workload.unread, name


def enqueues(count: int) -> list[Op]:
    ops = [Op(process=0, f="enqueue", key="q", value=value) for value in range(count)]
    return [event for op in ops for event in (op, replace(op, type="ok"))]


@pytest.mark.parametrize(
    "workload",
    [
        QueueWorkload("linearizable"),
        NamedOperations({"enqueue": "enqueue", "dequeue": "dequeue"}, FifoQueue(), None),
    ],
)
def test_drain_continues_while_it_progresses(workload: Workload) -> None:
    """The queue never gets empty, so the drain must also notice that it has taken more than there was."""
    final = Answered(workload.final_generator(enqueues(200)), 1)
    history = simulate(clients(final), lambda op: (SECOND, "ok"), 1, ops_max=5000)
    assert 200 < sum(op.type == "ok" for op in history) < 1000


@pytest.mark.parametrize(("error", "is_read"), [("empty", True), ("not the leader", False)])
def test_refusal_may_show_an_empty_queue(error, is_read):
    put, take = Op(process=0, f="enqueue", key="q", value=1), Op(process=0, f="dequeue", key="q")
    history = [put, replace(put, type="ok"), take, replace(take, type="ok", value=1)]
    history += [take, replace(take, type="fail", error=error)]
    unread = find_unread(history, key_changed_by("enqueue"), found_empty_by("dequeue"))
    assert (unread is None) == is_read
