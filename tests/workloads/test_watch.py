"""The workload `watch` on a small store in memory, with and without bugs, and on etcd."""

from collections import Counter

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Pending
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.workload import Garbled
from stormcellar.workloads.by_name import WEAK
from stormcellar.workloads.level_workload import LINEARIZABLE
from stormcellar.workloads.watch import FAR_AHEAD, WatchWorkload
from stormcellar.workloads.watch_end import CatchUp, debts
from tests.support.command import call_harness, part, result_of
from tests.support.seeds import seeds

THREADS = (0, 1, 2, 3)


class Store:
    """`log` has the events of each revision, and `watches` the prefix and the next revision of each
    client."""

    def __init__(self):
        self.log, self.values, self.watches, self.kept_from, self.client = [[]], {}, {}, 0, None

    def change(self, values):
        events = [
            (key, value, len(self.log)) for key, value in values.items() if value or self.values.get(key)
        ]
        self.values |= values
        if not events:
            return None
        self.log.append(events)
        return len(self.log) - 1

    def snapshot(self, prefix):
        return len(self.log) - 1, {
            key: held for key, held in self.values.items() if key.startswith(prefix) and held
        }

    def compact(self, revision):
        self.kept_from = revision

    def watch(self, prefix, after):
        self.watches[self.client] = prefix, after + 1

    def poll_watch(self):
        if self.client not in self.watches:
            raise Refused("no watch is open")
        prefix, start = self.watches.pop(self.client)
        if start < self.kept_from:
            return self.when_compacted(prefix)
        if len(self.log) % 17:  # otherwise its connection breaks after this response
            self.watches[self.client] = prefix, self.next_revision(start)
        events = [event for events in self.log[start:] for event in events if event[0].startswith(prefix)]
        return [{"events": events}] if events else []

    def when_compacted(self, prefix):
        return [{"compacted": self.kept_from}]

    def next_revision(self, start):
        return max(start, len(self.log))


class HidesCompactions(Store):
    def when_compacted(self, prefix):
        self.watches[self.client] = prefix, self.kept_from
        return []


class IgnoresFutureStarts(Store):
    def next_revision(self, start):
        return len(self.log)


class ResumesTooEarly(Store):
    def watch(self, prefix, after):
        super().watch(prefix, after - 1)


class StaleSnapshots(Store):
    def snapshot(self, prefix):
        return 0, {}


def performed(workload, store, op):
    store.client, steps, result = op.process, workload.steps(op), None
    try:
        while True:
            call = steps.send(result)
            result = getattr(store, call.method)(*filter(None, [call.key]), *call.arguments)
    except StopIteration as end:
        return replace(op, type="ok", value=end.value)
    except Refused as error:
        return replace(op, type="fail", error=str(error))


def run(store, seed):
    workload, history = WatchWorkload("linearizable", compacts=True), []
    generator = replace(workload.generator(seed), compacts_one_in=20)
    for time in range(800):
        ctx = Context(
            time, THREADS, (THREADS[time % 4],), dict(zip(THREADS, THREADS, strict=True)), ("n1", "n2")
        )
        op, generator = generator.op(ctx)
        history += [op, performed(workload, store, op)]
        generator = generator.update(ctx, history[-1])
    return history, workload.checkers()[0].check(history)


@pytest.mark.parametrize("seed", seeds(3))
def test_correct_store_is_valid(seed):
    history, verdict = run(Store(), seed)
    assert verdict.status is Status.VALID
    assert Counter(op.f for op in history if op.type == "ok").keys() == set(WatchWorkload.operations)
    assert {op.f for op in history if op.process in (2, 3)} == {"watch", "poll"}


@pytest.mark.parametrize(
    ("store", "kind"),
    [
        (HidesCompactions, "missed-write"),
        (IgnoresFutureStarts, "event-before-start"),
        (ResumesTooEarly, "event-before-start"),
    ],
)
def test_broken_store_is_invalid(store, kind):
    assert kind in run(store(), 1)[1].details["anomalies"]


def test_each_node_has_far_watches():
    threads = tuple(range(8))
    generator, starts = WatchWorkload("linearizable", compacts=True).generator(1), {}
    for thread in (2, 3, 6, 7):
        ctx = Context(0, threads, (thread,), dict(zip(threads, threads, strict=True)), ("n1", "n2"))
        starts[thread] = generator.op(ctx)[0].value["after"]
    assert [thread for thread, start in starts.items() if start >= FAR_AHEAD] == [6, 7]


def test_weak_level_may_be_stale():
    history, _ = run(StaleSnapshots(), 1)
    statuses = [
        WatchWorkload(level, True).checkers()[0].check(history).status for level in (LINEARIZABLE, WEAK)
    ]
    assert statuses == [Status.INVALID, Status.VALID]


def ended(delay_s, *faults):
    """The history of a watch that is behind at the end, and delivers one revision after each delay."""
    workload, store, history = WatchWorkload(LINEARIZABLE, compacts=False), Store(), []
    ops = [Op(process=0, f="watch", value={"prefix": "k", "after": 0})]
    ops += [Op(process=1, f="change", value={"values": {"k": value}}) for value in (1, 2, 3)]
    for op in ops:
        history += [op, performed(workload, store, op)]
    history += [Op(process=NEMESIS, type="info", f=f) for f in faults]
    generator, now, sent = CatchUp(debts(history), 10), 0, []

    def poll_watch():
        if now < (len(sent) + 1) * delay_s * 1e9:
            return []
        sent.append({"events": store.log[len(sent) + 1]})
        return sent[-1:]

    store.poll_watch = poll_watch
    while (answer := generator.op(ctx := Context(now, (0,), (0,), {0: 0}))) is not None:
        if isinstance(answer, Pending):
            now = answer.until
            continue
        op, generator = answer
        history += [op, performed(workload, store, op)]
        generator = generator.update(ctx, history[-1])
    return workload.checkers()[0].check(history)


def test_slow_watch_is_awaited():
    verdict = ended(8)
    assert (verdict.status, verdict.details["checked"]) == (Status.VALID, 3)


@pytest.mark.parametrize(
    ("fault", "is_owed"), [("partition", True), ("power-save", True), ("slow-gc", True), ("reset-end", False)]
)
def test_silent_watch_is_invalid(fault, is_owed):
    assert ("silent-watch" in ended(11, fault).details.get("anomalies", ())) == is_owed


def test_unfit_response_is_garbled():
    store = Store()
    store.poll_watch = lambda: [("k", 1, 2)]
    with pytest.raises(Garbled, match="must be a map with events"):
        performed(WatchWorkload("linearizable", compacts=False), store, Op(f="poll"))


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.needs("linux", "etcd")
def test_watches_of_etcd(tmp_path):
    """This seed has no compactions, with which etcd 3.4 has known bugs."""
    options = ["--workload", "watch", "--nodes", "1", "--concurrency", "4", "--faults", "none", "--seed", "4"]
    counted = ["--time-limit", "1", "--min-operations", "200", "--json"]
    result = result_of(call_harness(tmp_path, "run", "--system", "etcd", *options, *counted))
    assert part(result, "watches")["status"] == "valid"
    assert "compact" not in part(result, "stats")["details"]["operations"]


@pytest.mark.parametrize(
    ("events", "is_accepted", "waits"), [([1], False, True), ([2], False, False), ([2], True, True)]
)
def test_violation_ends_the_wait(events, is_accepted, waits):
    workload, store, history = WatchWorkload(LINEARIZABLE, compacts=False), Store(), []
    workload.silence_s, workload.ends_at_violation = 30, not is_accepted
    store.poll_watch = lambda: [{"events": store.log[revision]} for revision in events]
    ops = [Op(process=0, f="watch", value={"prefix": "k", "after": 0})]
    ops += [Op(process=1, f="change", value={"values": {"k": value}}) for value in (1, 2, 3)]
    for op in [*ops, Op(process=0, f="poll")]:
        history += [op, performed(workload, store, op)]
    assert (workload._catching_up(history) is not None) == waits
