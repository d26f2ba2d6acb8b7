"""The interpreter for real clusters, with a register in memory and trio's mock clock."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.stats import RAISE_OP_TIMEOUT, client_exceptions
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import (
    any_of,
    clients,
    each_thread,
    limit,
    nemesis,
    numbered,
    phases,
    repeat,
    sequence,
    sleep,
    stagger,
    time_limit,
)
from stormcellar.harness.core.generators.generator import Generator, GeneratorError
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Lost, NodeState, NotSent, Session
from stormcellar.harness.core.interfaces.workload import Steps, Workload
from stormcellar.harness.core.runner.interpreter import CHECK_S, GRACE_S, interpret
from stormcellar.harness.core.runner.scheduler import Scheduler
from stormcellar.store.core.messages import Body, Done, Failed, Found, Get, Put, Response

READ = Op(f="read", key="x")
Behave = Callable[[str, Body], Awaitable[Response | None]]
"""A hook that a node calls before (or instead of) serving a request from the register."""


class MemoryCluster:
    """A register that all nodes share. Open sessions are counted, to find leaks."""

    name = "memory"
    nodes: tuple[str, ...] = ("n1", "n2", "n3")

    def __init__(
        self, behave: Behave | None = None, refuse: Callable[[str], bool] = lambda node: False
    ) -> None:
        self.behave = behave
        self.refuse = refuse
        self.values: dict[str, bytes] = {}
        self.connected: list[str] = []
        self.open = 0
        self.attempts: list[tuple[str, float]] = []

    async def setup(self, run_dir: Path) -> None: ...

    async def connect(self, node: str) -> Session:
        self.attempts.append((node, trio.current_time()))
        if self.refuse(node):
            raise NotSent(f"{node} refuses connections")
        self.connected.append(node)
        self.open += 1
        return MemorySession(self, node)

    def states(self) -> dict[str, NodeState]:
        return dict.fromkeys(self.nodes, "up")

    def unexpected_deaths(self) -> list[str]:
        return []

    async def teardown(self) -> None: ...


class MemorySession:
    def __init__(self, cluster: MemoryCluster, node: str) -> None:
        self.cluster = cluster
        self.node = node
        self.closed = False

    async def request(self, body: Body, timeout_s: float) -> Response:
        assert not self.closed
        answer = None if self.cluster.behave is None else await self.cluster.behave(self.node, body)
        if answer is not None:
            return answer
        if isinstance(body, Put):
            self.cluster.values[body.key] = body.value
            return Done(0)
        assert isinstance(body, Get)
        return Found(0, self.cluster.values.get(body.key))

    async def close(self) -> None:
        assert not self.closed
        self.closed = True
        self.cluster.open -= 1


class RegisterWorkload(Workload):
    level = "one"

    def steps(self, op: Op) -> Steps:
        if op.f != "read":
            return (yield from super().steps(op))
        value = yield Call("read", op.key)
        return None if value is None else int(value)

    def generator(self, seed: int) -> Generator:
        return sequence()

    def checkers(self) -> list[Checker]:
        return []


def writes() -> Generator:
    return numbered(lambda i: Op(f="write", key="x", value=i))


def run(
    generator: Generator,
    cluster: MemoryCluster | None = None,
    concurrency: int = 3,
    nemesis: Callable[[Op], Awaitable[Op]] | None = None,
    should_stop: Callable[[], bool] = lambda: False,
    early_end: Generator | None = None,
    workload: RegisterWorkload | None = None,
    afterwards: Callable[[], Awaitable[None]] | None = None,
) -> list[Op]:
    """The history, with timeouts of 5 s for an operation, 20 s for the nemesis and 100 s for the run."""
    cluster = cluster or MemoryCluster()
    history: list[Op] = []

    async def calm(op: Op) -> Op:
        return op

    async def main() -> None:
        try:
            await interpret(
                Scheduler(generator, concurrency, history.append),
                cluster,
                workload or RegisterWorkload(),
                nemesis or calm,
                op_timeout_s=5,
                nemesis_timeout_s=20,
                hard_deadline_s=100,
                should_stop=should_stop,
                early_end=lambda: early_end or sequence(),
                tick=lambda: None,
            )
        finally:
            if afterwards is not None:
                await afterwards()

    trio.run(main, clock=MockClock(autojump_threshold=0))
    pair(history)
    assert [op.index for op in history] == list(range(len(history)))
    return history


def seconds(op: Op) -> float:
    return op.time / 1e9


def delays(delay_s: float) -> Behave:
    async def behave(node: str, body: Body) -> None:
        await trio.sleep(delay_s)

    return behave


async def hang(node: str, body: Body) -> None:
    await trio.sleep_forever()


def test_operations_and_responses_are_recorded() -> None:
    history = run(clients(phases(Op(f="write", key="x", value=7), READ)), concurrency=1)
    assert [(op.type, op.f, op.value) for op in history] == [
        ("invoke", "write", 7),
        ("ok", "write", 7),
        ("invoke", "read", None),
        ("ok", "read", 7),
    ]


def test_threads_keep_connection_to_their_node() -> None:
    cluster = MemoryCluster(delays(0.01))
    run(clients(each_thread(limit(5, repeat(READ)))), cluster, concurrency=7)
    assert sorted(cluster.connected) == ["n1"] * 3 + ["n2"] * 2 + ["n3"] * 2
    assert cluster.open == 0


def test_operations_come_when_they_are_due() -> None:
    history = run(clients(sequence(sleep(2), READ, sleep(3), READ)))
    assert [seconds(op) for op in history if op.type == "invoke"] == [2, 5]


def test_clients_are_concurrent() -> None:
    history = run(clients(limit(30, repeat(READ))), MemoryCluster(delays(1)), concurrency=10)
    assert seconds(history[-1]) == pytest.approx(3)


def test_completions_precede_next_poll() -> None:
    history = run(clients(limit(40, writes())), MemoryCluster(delays(1)), concurrency=4)
    for second in range(1, 10):
        types = [op.type for op in history if seconds(op) == pytest.approx(second)]
        assert types == ["ok"] * 4 + ["invoke"] * 4


@pytest.mark.parametrize("error", [Lost("no answer"), Failed(0, "timeout", "too few")])
def test_lost_write_starts_new_process(
    error: Lost | Failed,
) -> None:
    async def doubt(node: str, body: Body) -> Response:
        if isinstance(error, Lost):
            raise error
        return error

    cluster = MemoryCluster(doubt)
    history = run(clients(limit(3, writes())), cluster, concurrency=1)
    assert [(op.process, op.type) for op in history] == [
        (process, type_) for process in range(3) for type_ in ("invoke", "info")
    ]
    assert len(cluster.connected) == 3
    assert cluster.open == 0


def test_lost_read_fails_with_new_session() -> None:
    async def lose(node: str, body: Body) -> None:
        raise Lost("the connection broke")

    cluster = MemoryCluster(lose)
    history = run(clients(limit(3, repeat(READ))), cluster, concurrency=1)
    assert [(op.process, op.type) for op in history] == [(0, "invoke"), (0, "fail")] * 3
    assert len(cluster.connected) == 3


def test_refused_operation_keeps_session() -> None:
    async def refuse(node: str, body: Body) -> Response:
        return Failed(0, "unavailable", "")

    cluster = MemoryCluster(refuse)
    history = run(clients(limit(3, writes())), cluster, concurrency=1)
    assert [op.error for op in history if op.type == "fail"] == ["unavailable"] * 3
    assert len(cluster.connected) == 1


def test_operation_fails_when_not_sent() -> None:
    history = run(clients(limit(2, writes())), MemoryCluster(refuse=lambda node: True), concurrency=1)
    assert [(op.process, op.type, op.error) for op in history if op.type != "invoke"] == [
        (0, "fail", "n1 refuses connections")
    ] * 2


def test_dead_node_does_not_starve_others() -> None:
    cluster = MemoryCluster(delays(0.05), refuse=lambda node: node == "n1")
    history = run(clients(time_limit(10, writes())), cluster, concurrency=3)
    by_thread = [sum(op.process == p and op.type != "invoke" for op in history) for p in range(3)]
    assert by_thread[0] == pytest.approx(100, abs=2)
    assert by_thread[1:] == pytest.approx([200, 200], abs=2)


def test_rate_is_shared_despite_failing_node() -> None:
    cluster = MemoryCluster(delays(0.001), refuse=lambda node: node == "n1")
    history = run(clients(time_limit(60, stagger(0.2, writes(), seed=1))), cluster, concurrency=3)
    by_thread = [sum(op.process == p and op.type == "invoke" for op in history) for p in range(3)]
    assert by_thread == pytest.approx([100, 100, 100], abs=15)


def test_connection_timeout_fails_operation() -> None:
    class Slow(MemoryCluster):
        async def connect(self, node: str) -> Session:
            await trio.sleep_forever()
            raise AssertionError

    history = run(clients(limit(1, writes())), Slow(), concurrency=1)
    (ended,) = history[1:]
    assert (ended.type, str(ended.error).endswith(RAISE_OP_TIMEOUT)) == ("fail", True)


def test_session_exception_recorded_with_place() -> None:
    async def explode(node: str, body: Body) -> None:
        raise KeyError("what?")

    history = run(clients(limit(1, writes())), MemoryCluster(explode), concurrency=1)
    (told,) = client_exceptions(history)
    assert (history[1].type, told.type, told.refusal) == ("info", "KeyError", False)
    assert str(told.file).endswith("test_interpreter.py")
    assert told.line == explode.__code__.co_firstlineno + 1


def test_client_that_ignores_timeout() -> None:
    cluster = MemoryCluster(hang)
    history = run(clients(limit(2, writes())), cluster, concurrency=1)
    assert [(op.process, op.type) for op in history] == [
        (0, "invoke"),
        (0, "info"),
        (1, "invoke"),
        (1, "info"),
    ]
    given_up = 5 + GRACE_S
    times = [0, given_up, given_up, 2 * given_up]
    assert [seconds(op) for op in history] == pytest.approx(times, abs=2 * CHECK_S)
    assert history[1].error == "indeterminate: no answer within 6 s"
    assert cluster.open == 0


def test_client_that_ignores_cancellation() -> None:
    release = trio.Event()

    async def cling(node: str, body: Body) -> None:
        if node == "n1":
            with trio.CancelScope(shield=True):
                await release.wait()

    async def let_go() -> None:
        release.set()

    history = run(
        clients(each_thread(limit(2, writes()))), MemoryCluster(cling), concurrency=2, afterwards=let_go
    )
    given_up = [op for op in history if op.type == "info"]
    assert [op.process for op in given_up] == [0, 2]
    assert [seconds(op) for op in given_up] == pytest.approx([6, 12], abs=2 * CHECK_S)
    assert sum(op.type == "ok" for op in history) == 2


def test_session_that_never_closes() -> None:
    class Sticky(MemorySession):
        async def close(self) -> None:
            await trio.sleep_forever()

    class StickyCluster(MemoryCluster):
        async def connect(self, node: str) -> Session:
            return Sticky(self, node)

    async def lose(node: str, body: Body) -> None:
        raise Lost("gone")

    history = run(clients(limit(3, writes())), StickyCluster(lose), concurrency=1)
    assert [seconds(op) for op in history] == [0] * 6


def test_nemesis_runs_beside_clients() -> None:
    async def cut(op: Op) -> Op:
        await trio.sleep(1)
        return replace(op, value={"bit": True})

    history = run(any_of(clients(limit(3, writes())), nemesis(Op(f="cut"))), nemesis=cut)
    mine = [op for op in history if op.process == NEMESIS]
    assert [(op.type, op.value, seconds(op)) for op in mine] == [
        ("info", None, 0),
        ("info", {"bit": True}, 1),
    ]


@pytest.mark.parametrize("how", ["hangs", "raises"])
def test_nemesis_that_hangs_or_raises(how: str) -> None:
    async def broken(op: Op) -> Op:
        if how == "hangs":
            await trio.sleep_forever()
        raise OSError("no iptables here")

    history = run(nemesis(sequence(Op(f="cut"), Op(f="heal"))), nemesis=broken)
    errors = {"hangs": "no answer within 21 s", "raises": "OSError: no iptables here"}
    assert [(op.f, op.error) for op in history[1::2]] == [
        (f, f"indeterminate: {errors[how]}") for f in ("cut", "heal")
    ]


def test_stop_request_finishes_operations_first() -> None:
    history = run(
        any_of(clients(stagger(0.1, writes(), seed=1)), nemesis(repeat(Op(f="cut")))),
        MemoryCluster(delays(2)),
        nemesis=lambda op: slowly(op, 3 if op.f == "cut" else 0),
        should_stop=lambda: trio.current_time() >= 10,
        early_end=nemesis(Op(f="heal")),
    )
    late = [op for op in history if seconds(op) > 10.1]
    assert {op.type for op in late if op.process != NEMESIS} == {"ok"}
    assert [op.f for op in late if op.process == NEMESIS] == ["cut", "heal", "heal"]
    assert seconds(history[-1]) == pytest.approx(12, abs=0.2)


async def slowly(op: Op, delay_s: float) -> Op:
    await trio.sleep(delay_s)
    return op


def test_run_ends_at_hard_deadline() -> None:
    async def stuck(op: Op) -> Op:
        await trio.sleep_forever()
        return op

    history = run(
        any_of(clients(repeat(READ)), nemesis(repeat(Op(f="cut")))), MemoryCluster(delays(3)), nemesis=stuck
    )
    assert seconds(history[-1]) == 100
    ended = [op for op in history if seconds(op) == 100]
    assert {op.process for op in ended} == {0, 1, 2, NEMESIS}
    assert {op.error for op in ended if op.type == "info"} == {
        "indeterminate: the run's time of 100 s is over"
    }


def test_generator_error_closes_all_sessions() -> None:
    cluster = MemoryCluster(delays(1))
    with pytest.raises(GeneratorError, match="process 99"):
        run(clients(sequence(READ, sleep(0.5), Op(f="read", process=99))), cluster)
    assert cluster.open == 0
