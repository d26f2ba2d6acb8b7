"""A supervised program that only ever fails ends the run early."""

from contextlib import nullcontext

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.crash_loops import EXITS_MAX, StartWatch


def exits(output="ImportError: celery", status=1, times=EXITS_MAX, after_s=0.2):
    line = f"stormcellar: the program exited with status {status} after {after_s} s, and is restarted"
    return f"{output}\n{line}\n" * times


@pytest.mark.parametrize(
    ("before", "after", "history", "ends"),
    [
        ("", exits(), [], True),
        ("", exits("ConnectionError: refused"), [Op(process=NEMESIS, f="kill")], False),
        ("", exits(), [Op(process=NEMESIS, f="kill")], True),
        (exits("KeyError: 1"), exits("KeyError: 1", times=1), [], False),
        (exits(times=2), exits(times=1), [], True),
        ("", exits(after_s=25), [], True),
        ("", exits(times=2), [], False),
        ("", exits(status=0), [], False),
        ("", exits("took a job"), [], False),
        ("", exits("KnownError: as planned"), [], False),
        ("", exits("KeyError: 1", times=1) + exits("KeyError: 2"), [], False),
    ],
    ids=[
        "import",
        "fault",
        "import in a fault",
        "during set-up",
        "import during set-up",
        "slow start",
        "two exits",
        "job",
        "no error",
        "allowed",
        "different errors",
    ],
)
def test_exits_that_no_fault_explains(tmp_path, before, after, history, ends):
    (log := tmp_path / "worker.log").write_text(before)
    watch = StartWatch({"worker": log}, history, ["KnownError"])
    watch.check()
    watch.begin()
    log.write_text(before + after)
    with pytest.raises(ClusterError, match="ImportError: celery") if ends else nullcontext():
        watch.check()


def test_exception_of_any_name(tmp_path):
    watch = StartWatch({"worker": (log := tmp_path / "worker.log")}, [])
    watch.begin()
    frames = 'Traceback (most recent call last):\n  File "w.py", line 1, in <module>\n    run()\n'
    outputs = [f"{frames}db.UndefinedTable: at 0x7f{n}\nLINE 1: SELECT\nGiving up" for n in range(EXITS_MAX)]
    log.write_text("".join(exits(output, times=1) for output in outputs))
    with pytest.raises(ClusterError, match=r"its last exception was db\.UndefinedTable: at 0x7f2$"):
        watch.check()
