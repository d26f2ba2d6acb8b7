"""Live progress: a display on terminals, and plain lines elsewhere."""

import io
import signal
import threading
import time

import msgspec
import pytest
from rich.console import Console

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import Register
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import CHECKING
from stormcellar.harness.one_run.report.live import Live
from stormcellar.nemesis.partition import PartitionFault

KILL = RequestedFault("kill", frozenset({"kill"}), frozenset({"start"}))
PARTITION = PartitionFault(("n1", "n2")).requested
S = 1_000_000_000
UP = {"n1": "up", "n2": "up", "n3": "up"}


def plain():
    return Console(file=io.StringIO(), width=100)


def terminal(width=100, height=25):
    return Console(file=io.StringIO(), width=width, height=height, force_terminal=True, color_system=None)


def operations(live, ok=0, fail=0, info=0):
    for kind, count in (("ok", ok), ("fail", fail), ("info", info)):
        for process in range(count):
            live.on_op(Op(process=process, f="read"))
            live.on_op(Op(process=process, type=kind, f="read"))


def fault(live, f, at_s=1.0, error=None, **value):
    """The events of one nemesis operation."""
    at = round(at_s * S)
    live.on_op(Op(time=at, process=NEMESIS, type="info", f=f))
    live.on_op(Op(time=at, process=NEMESIS, type="info", f=f, value={"bit": True, **value}, error=error))


def run_with_trouble(live):
    """Twelve seconds with two faults and an anomaly."""
    live.phase("running")
    live.tick(0.0, UP)
    operations(live, ok=1200, fail=3, info=1)
    fault(live, "kill", at_s=9, nodes=["n3"])
    fault(live, "partition", at_s=11, grudge={"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]})
    live.anomaly("key r1: process 8 read 113 on key r1, which no order explains, and so on and on")
    live.tick(12.0, UP | {"n3": "down"})


def test_rows_of_run_with_faults():
    with Live(plain(), Plan(), [KILL, PARTITION]) as live:
        run_with_trouble(live)
        rows = dict(live.rows())
    assert rows.pop("anomaly").startswith("key r1: ")
    assert rows == {
        "operations": "ok 1,200, fail 3, info 1 (100/s)",
        "kill": "n3 for 3.0 s, took effect",
        "partition": "n1 | n2 n3 for 1.0 s, took effect",
        "nodes": "n3 down, 2 up",
    }


def test_rate_of_last_seconds():
    with Live(plain(), Plan()) as live:
        for second in range(10):
            operations(live, ok=second)
            live.tick(second + 1.0, UP)
        assert "(7/s)" in dict(live.rows())["operations"]


@pytest.mark.parametrize(("width", "height"), [(40, 12), (60, 15), (80, 24), (200, 50)])
def test_display_fits_into_terminal(width, height):
    console = terminal(width, height)
    with Live(console, Plan(), [KILL, PARTITION]) as live:
        run_with_trouble(live)
    with console.capture() as captured:
        console.print(live.display.get_renderable())
    lines = captured.get().splitlines()
    assert len(lines) < height
    assert max(map(len, lines)) <= width
    assert [line.split()[0] for line in lines] == ["running", *dict(live.rows())]


def test_display_is_redrawn_by_itself():
    console = terminal()
    with Live(console, Plan(), [KILL]) as live:
        run_with_trouble(live)
        assert within(10, lambda: "12 of 60 s" in console.file.getvalue())


def plain_terminals():
    yield plain()
    for kind in ("dumb", "unknown"):
        yield Console(file=io.StringIO(), width=100, force_terminal=True, _environ={"TERM": kind})


@pytest.mark.parametrize("console", list(plain_terminals()))
def test_plain_lines_without_display(console):
    line = "  running: 12 of 60 s; operations: ok 1,200, fail 3, info 1 (100/s)"
    with Live(console, Plan(), [KILL], line_s=0.01) as live:
        run_with_trouble(live)
        trouble = "kill: n3 for 3.0 s, took effect; nodes: n3 down, 2 up"
        assert within(10, lambda: f"{line}; {trouble}\n" in console.file.getvalue())
    assert "running ..." in console.file.getvalue().splitlines()
    assert "\x1b" not in console.file.getvalue()


def phases_of(*operations):
    console = plain()
    with Live(console, Plan(time_limit_s=60), [KILL]) as live:
        live.phase("running")
        for op in operations:
            live.on_op(op)
    return console.file.getvalue().splitlines()


def nemesis(at_s, f):
    return Op(time=round(at_s * S), process=NEMESIS, type="info", f=f)


def effective(at_s, f):
    return msgspec.structs.replace(nemesis(at_s, f), value={"bit": True})


def client(at_s, kind):
    return Op(time=round(at_s * S), process=3, type=kind, f="read")


def test_phases_after_time_limit():
    killed = (nemesis(9, "kill"), effective(9, "kill"), client(59, "invoke"), client(60, "ok"))
    done = (nemesis(61, "start"), nemesis(61, "start"), client(62, "invoke"), client(62, "ok"))
    assert phases_of(*killed, *done) == ["running ...", "healing ...", "final reads ..."]


def test_phase_for_retried_faults():
    again = (nemesis(61, "kill"), client(61, "invoke"), effective(61, "kill"), client(61, "ok"))
    asked = (client(62, "invoke"), client(62, "ok"))
    healed = (nemesis(63, "start"), client(63, "invoke"), client(63, "ok"), nemesis(63, "start"))
    assert phases_of(client(60.1, "invoke"), client(60.2, "ok"), *again, *asked, *healed, *asked) == [
        "running ...",
        "retrying faults ...",
        "healing ...",
        "final reads ...",
    ]


def test_pending_operations_start_no_phase():
    assert phases_of(client(59, "invoke"), nemesis(59, "kill"), client(61, "ok"), nemesis(61, "kill")) == [
        "running ..."
    ]


def test_phases_without_faults():
    console = plain()
    with Live(console, Plan(time_limit_s=60)) as live:
        live.phase("running")
        live.tick(59.9, UP)
        live.tick(60.0, UP)
        live.tick(60.1, UP)
    assert console.file.getvalue().splitlines() == ["running ...", "healing ..."]


def test_stopping_phase_lasts_until_end():
    console = plain()
    with Live(console, Plan(time_limit_s=60)) as live:
        live.phase("stopping")
        live.on_op(client(61, "invoke"))
        live.tick(62, UP)
    assert console.file.getvalue().splitlines() == ["stopping ..."]


def test_quiet_run_prints_only_report(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    assert cli.main(["run", "--quiet", "--seed", "1", "--time-limit", "1", "--faults", "none"]) == 0
    out, err = capfd.readouterr()
    assert "V A L I D" in out.splitlines()[1]
    assert "..." not in out
    assert err == ""


def test_display_ends_after_error():
    console = terminal()
    try:
        with Live(console, Plan()) as live:
            live.phase("running")
            raise RuntimeError
    except RuntimeError:
        pass
    assert "\x1b[?25h" in console.file.getvalue()
    assert not live.display.live.is_started


def stale_read():
    """A history in which process 2 reads an overwritten value."""
    told = [
        (0, "invoke", "write", 1),
        (0, "ok", "write", 1),
        (0, "invoke", "write", 2),
        (0, "ok", "write", 2),
    ]
    told += [(2, "invoke", "read", None), (2, "ok", "read", 1)]
    return [
        Op(number, number * S, process, kind, f, "k", value)
        for number, (process, kind, f, value) in enumerate(told)
    ]


def test_checkers_and_their_verdicts_are_shown():
    console = terminal()
    with Live(console, Plan()) as live:
        live.phase(CHECKING)
        for checker in live.watched([Slow(lambda: True), Linearizable(Register())]):
            checker.check(stale_read())
        tasks = live.display.tasks[-2:]
        assert [label for label, _ in live.rows()] == ["anomaly"]
    assert [task.description for task in tasks] == ["  slow", "  linearizable"]
    assert [task.fields["detail"] for task in tasks] == ["vacuous", "invalid"]
    assert all(task.finished for task in tasks)


def test_watched_checker_has_same_verdict():
    history = stale_read()
    with Live(plain(), Plan()) as live:
        (watched,) = live.watched([Linearizable(Register())])
        assert watched.check(history) == Linearizable(Register()).check(history)


class Slow:
    """A checker that runs until a condition holds."""

    name = "slow"

    def __init__(self, until):
        self.until = until

    def check(self, history):
        assert self.until()
        return Verdict(self.name, Status.VACUOUS, "")


def within(seconds, seen):
    deadline = time.monotonic() + seconds
    while not seen() and time.monotonic() < deadline:
        time.sleep(0.01)
    return seen()


def test_active_checker_is_printed():
    console = plain()
    with Live(console, Plan(), line_s=0.01) as live:
        live.phase(CHECKING)
        (watched,) = live.watched([Slow(lambda: within(10, lambda: "  slow: " in console.file.getvalue()))])
        watched.check([])
    for thread in threading.enumerate():
        if thread.name == "live":
            thread.join(10)
            assert not thread.is_alive()


def test_only_first_anomaly_is_printed():
    console = plain()
    with Live(console, Plan()) as live:
        live.anomaly("one")
        live.anomaly("two")
    assert console.file.getvalue() == "  anomaly: one\n"


@pytest.mark.real
def test_follower_ends_before_checkers(tmp_path):
    run_dir = RunDir(tmp_path)
    run_dir.write_plan(Plan())
    with Live(plain(), Plan(), follow=run_dir) as live:
        live.phase("running")
        process = live._follower._process
        thread = threading.Thread(target=live.phase, args=(CHECKING,), daemon=True)
        thread.start()
        thread.join(10)
        assert process.returncode == -signal.SIGKILL


@pytest.mark.real
def test_anomaly_is_printed_during_run(tmp_path):
    run_dir = RunDir(tmp_path)
    plan = Plan()
    run_dir.write_plan(plan)
    with run_dir.history.open("wb") as file:
        console = plain()
        with Live(console, plan, follow=run_dir) as live:
            live.phase("running")
            for op in stale_read():
                file.write(msgspec.json.encode(op) + b"\n")
                file.flush()
            deadline = time.monotonic() + 30
            while "anomaly" not in console.file.getvalue() and time.monotonic() < deadline:
                time.sleep(0.05)
                live.tick(1.0, UP)
            assert "anomaly" in console.file.getvalue()
            process = live._follower._process
        assert process.returncode is not None
    assert "  anomaly: key k: process 2 read 1" in console.file.getvalue()


def test_steps_of_starting_hosts():
    live = Live(plain(), Plan())
    live.phase("starting nodes")
    live.starting({"n1": "booting", "n2": "ready", "n3": "booting"})
    assert live.line().endswith(" s; n1, n3: booting; n2: ready")
    live.phase("running")
    assert list(live.rows()) == []
