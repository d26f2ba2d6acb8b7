"""How scripts share their processes: endless ones, an overload, and processes that are stopped or killed."""

import math
import signal

import psutil
import pytest
import trio
import trio.testing

from stormcellar.store.core.messages import Done, Found, Get, Transacted
from stormcellar.store.resp.commands import respond
from stormcellar.store.resp.connection import Connection, Port
from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.memory import Memory
from stormcellar.store.resp.scripts import interpreter as sharing
from stormcellar.store.resp.scripts import worker
from stormcellar.store.resp.scripts.interpreter import LONG_RUNS, PROCESSES, Interpreter, NeedsLongRun

pytestmark = pytest.mark.real

ENDLESS = [b"while true do end", b"string.find(string.rep('a', 300), '.-.-.-.-.-b')"]
RELEASE = b"if redis.call('GET', KEYS[1]) == 'me' then return redis.call('DEL', KEYS[1]) end"
WAITS = [b"return redis.call('PING')", [], []]
TIMEOUT_S = 2


class HeldLocks:
    """Each key has the value `me`. Reads wait for `gate`, and are listed in `reads`."""

    def __init__(self):
        self.reads, self.commits, self.gate = [], [], trio.Event()

    async def ask(self, body, timeout_s):
        if isinstance(body, Get):
            self.reads.append(body.key)
            await self.gate.wait()
            return Found(1, b"me", revision=1)
        self.commits.append(body)
        return Transacted(1, ()) if hasattr(body, "accesses") else Done(1)


@pytest.fixture
async def port(nursery):
    """The tests take `mock_clock`, which stands still, so that no script times out on a busy machine."""
    interpreter = Interpreter()
    nursery.start_soon(interpreter.supervise)
    return Port(HeldLocks(), Memory(64 << 20), None, TIMEOUT_S, False, interpreter)


async def evaluate(port, script, *keys):
    return await respond(Connection(port), [b"EVAL", script, b"%d" % len(keys), *keys])


async def until(condition):
    while not condition():
        await trio.testing.wait_all_tasks_blocked(0.01)


def processes():
    """Earlier tests may have left children that have exited."""
    children = [child.as_dict(["pid", "cmdline"], ad_value=None) for child in psutil.Process().children()]
    return [psutil.Process(child["pid"]) for child in children if worker.__file__ in (child["cmdline"] or ())]


@pytest.mark.parametrize("endless", ENDLESS)
async def test_endless_script_restarts_no_other(port, endless, mock_clock):
    with port.interpreter.run(math.inf) as waiting:
        assert await port.interpreter.step(waiting, WAITS) == (b"call", [b"PING"])
        assert "at most 0.5 s" in str(await evaluate(port, endless))
        assert await port.interpreter.step(waiting, b"still here") == (b"returned", b"still here")


async def test_long_runs_leave_processes_free(port, mock_clock):
    """The endless scripts all differ, and are more than the processes."""
    interpreter, short_runs = port.interpreter, []
    port.node.gate.set()

    async def misbehave(number):
        with interpreter.run(math.inf) as run, pytest.raises(NeedsLongRun):
            await interpreter.step(run, [b"while %d do end" % number, [], []])
        short_runs.append(number)
        with interpreter.run(math.inf, is_long=True) as run:
            await interpreter.step(run, WAITS)

    with interpreter.run(math.inf) as first, interpreter.run(math.inf) as second:
        for run in (first, second):
            await interpreter.step(run, WAITS)
        async with trio.open_nursery() as endless:
            for number in range(PROCESSES + 1):
                endless.start_soon(misbehave, number)
            await until(lambda: len(short_runs) > PROCESSES)
            assert await evaluate(port, RELEASE, b"lock") == 1
            endless.cancel_scope.cancel()


async def test_slow_script_takes_effect_once(port, monkeypatch, mock_clock):
    """Its calls take more than half of a command's memory."""
    slow = b"""redis.call('APPEND', 'k', '!')
    for i = 1, 5 do redis.call('ECHO', string.rep('a', 2^20)) end
    if redis.call('GET', 'k') then for i = 1, 1e8 do end end
    return redis.call('GET', 'k')"""
    monkeypatch.setattr(sharing, "CPU_S", 60)
    port.node.gate.set()
    step, has_been_short = port.interpreter.step, trio.Event()

    async def noting_step(run, given):
        try:
            return await step(run, given)
        except NeedsLongRun:
            has_been_short.set()
            raise

    async def keep_long_run(task_status):
        with port.interpreter.run(math.inf) as run:
            await step(run, WAITS)
            task_status.started()
            await has_been_short.wait()

    monkeypatch.setattr(port.interpreter, "step", noting_step)
    async with trio.open_nursery() as others:
        for _ in range(LONG_RUNS):
            await others.start(keep_long_run)
        assert await evaluate(port, slow) == b"me!"
    assert len(port.node.commits) == 1


async def test_slow_reads_hold_one_process(port, mock_clock):
    replies = []

    async def release(key):
        replies.append(await evaluate(port, RELEASE, key))

    async with trio.open_nursery() as clients:
        for number in range(40):
            clients.start_soon(release, b"lock%d" % number)
        await until(lambda: len(port.node.reads) == 40)
        assert await evaluate(port, b"return 7") == 7
        port.node.gate.set()
    assert (replies, len(port.node.reads)) == ([1] * 40, 40)


async def test_overload_lets_most_scripts_finish(port, mock_clock):
    """Each script needs its process for three steps, and there are more clients than can be served."""
    interpreter, outcomes = port.interpreter, []

    class Slow:
        status, owes_response = None, False

        def send(self, run, cpu_s, message):
            pass

        async def response(self):
            await trio.sleep(0.1)
            return b"*1\r\n$4\r\ncall\r\n"

    async def client():
        while True:
            with interpreter.run(trio.current_time() + 1.5) as run:
                try:
                    for _ in range(3):
                        await interpreter.step(run, None)
                    outcomes.append("finished")
                except Refused:
                    outcomes.append("refused" if run.child is None else "wasted")

    interpreter._idle += [Slow() for _ in range(PROCESSES)]
    mock_clock.autojump_threshold = 0
    with trio.move_on_after(15):
        async with trio.open_nursery() as clients:
            for _ in range(24):
                clients.start_soon(client)
                await trio.sleep(0.01)
    assert "wasted" not in outcomes
    assert outcomes.count("finished") > outcomes.count("refused") > 0


@pytest.mark.parametrize("argument", [b"small", bytes(1 << 20)], ids=["small", "beyond the pipe"])
async def test_stopped_process_keeps_the_deadline(port, mock_clock, argument):
    assert await evaluate(port, b"return 1") == 1
    (process,) = processes()
    process.send_signal(signal.SIGSTOP)
    connection, mock_clock.autojump_threshold = Connection(port), 0
    error = await respond(connection, [b"EVAL", b"return 1", b"0", argument])
    mock_clock.autojump_threshold = math.inf
    assert (str(error).split()[0], trio.current_time() < TIMEOUT_S) == ("UNAVAILABLE", True)
    assert connection.backend.stall
    assert await evaluate(port, b"return 2") == 2
    process.send_signal(signal.SIGCONT)
    await until(lambda: not port.interpreter.is_in_use)
    assert (await evaluate(port, b"return 3"), process.is_running()) == (3, True)


async def test_silent_process_is_replaced(port, mock_clock):
    await evaluate(port, b"return 1")
    (process,) = processes()
    process.send_signal(signal.SIGSTOP)
    mock_clock.autojump_threshold = 0
    await evaluate(port, b"return 1")
    await trio.sleep(sharing.SILENCE_S + 1)
    mock_clock.autojump_threshold = math.inf
    await until(lambda: not port.interpreter.is_in_use)
    assert (process.is_running(), await evaluate(port, b"return 2")) == (False, 2)


async def test_killed_process_is_an_outage(port, mock_clock):
    with port.interpreter.run(math.inf) as run:
        await port.interpreter.step(run, WAITS)
        processes()[0].kill()
        with pytest.raises(Refused, match=r"^UNAVAILABLE"):
            await port.interpreter.step(run, b"PONG")
    assert await evaluate(port, b"return 2") == 2


async def test_processes_differ_in_random_numbers(port, mock_clock):
    draw = [b"redis.call('ECHO', math.random() .. math.random())", [], []]
    with port.interpreter.run(math.inf) as first, port.interpreter.run(math.inf) as second:
        assert await port.interpreter.step(first, draw) != await port.interpreter.step(second, draw)
