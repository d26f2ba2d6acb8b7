"""The crashes of a server's own processes are found in its log."""

import signal

import pytest

from stormcellar.checkers.notes import NodeCrashed
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.one_run.analysis.child_crashes import child_crashes

OF_GO = (
    "panic: runtime error: nil pointer\n[signal SIGSEGV: segmentation violation]\n\ngoroutine 7 [running]:\n"
)


def found_in(tmp_path, log, own_exits=(), samples=()):
    run = RunDir(tmp_path)
    run.nodes.mkdir()
    (run.nodes / "n1.log").write_text(f"{log}\n")
    return child_crashes(Plan(), run, samples, own_exits, 9.0, str)


@pytest.mark.parametrize(
    ("log", "status"),
    [
        ("LOG:  server process (PID 7) was terminated by signal 11: Segmentation fault", -11),
        ("[alert] 1#1: worker process 7 exited on signal 6 (core dumped)", -6),
        ("AH00051: child pid 7 exit signal Bus error (7), possible coredump", -signal.SIGBUS),
        ("[ERROR] Worker (pid:7) was sent SIGSEGV!", -11),
        ("INFO exited: db (terminated by SIGABRT; not expected)", -6),
        ("Segmentation fault (core dumped)", -11),
        ("run.sh: line 3:     7 Aborted                 (core dumped) ./db", -6),
        (f"{OF_GO}main.serve()", 2),
        (f"{OF_GO}runtime/debug.Stack()", None),
        ("LOG:  server process (PID 7) was terminated by signal 9: Killed", None),
        ("child terminated by signal 110", None),
        ("child exited with 11", None),
        ("installed a handler for signal 11 (SIGSEGV)", None),
        ("[Warning] Aborted connection 7 to db", None),
        ("Aborted connection 7", None),
    ],
)
def test_reports_of_parents(tmp_path, log, status):
    assert [crash.status for crash in found_in(tmp_path, log)] == ([] if status is None else [status])


def test_abort_has_its_panic(tmp_path):
    report = "process 7 was terminated by signal 6"
    first, second = found_in(tmp_path, f"[7] PANIC:  no checkpoint\n{report}\n{report}")
    assert (first.panic, second.panic) == ("PANIC:  no checkpoint", "")


@pytest.mark.parametrize(("node", "status", "count"), [("n1", 139, 1), ("n2", 139, 2), ("n1", -11, 2)])
def test_own_exit_is_counted_once(tmp_path, node, status, count):
    log = "Segmentation fault\nSegmentation fault"
    assert len(found_in(tmp_path, log, [NodeCrashed(node, 1.0, status)])) == count


def test_time_of_a_crash(tmp_path):
    samples = [ServerSample(at_s, None, {"n1.log": size}) for at_s, size in ((1, 3), (2, 22), (3, 28))]
    (crash,) = found_in(tmp_path, "up\nSegmentation fault\nagain", samples=samples)
    assert (crash.since_s, crash.at_s) == (1, 2)
