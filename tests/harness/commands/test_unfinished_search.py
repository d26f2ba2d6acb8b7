"""A search that has not come to its end never looks green, and a long wait is not silent."""

import io
import shutil
import signal
import threading

import pytest

from stormcellar.harness import cli
from stormcellar.harness.commands import fuzz_servers
from stormcellar.harness.one_run.analysis.evidence import Evidence, Tally
from stormcellar.harness.one_run.report.heartbeat import heartbeat
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.disk_space import check_space
from stormcellar.harness.servers import search
from stormcellar.harness.servers.model.result import result_of
from stormcellar.terminal import Console
from tests.support.diary import DIARY

SIMULATED = ["--workload", "register", "--faults", "none", "--time-limit", "1"]
REAL = ["--system", DIARY, "--cluster", "local", "--faults", "kill"]


def pretended(assignment, definition, folder):
    check_space(folder)
    evidence = Evidence({"read": Tally(1, has_worked=True)}, {"kill": True})
    return result_of(assignment.case.own_plan, Trial(1, "valid", "", "", 1, "", "", evidence=evidence))


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize("options", [SIMULATED, REAL], ids=["simulated", "real"])
@pytest.mark.parametrize(("event", "code"), [("", 0), ("interrupted", 255), ("fills the disk", 255)])
def test_exit_code_after_valid_run(tmp_path, monkeypatch, capsys, options, event, code):
    keep = Campaign.keep

    def keep_and_stop(*arguments):
        keep(*arguments)
        if event == "interrupted":
            signal.raise_signal(signal.SIGINT)
        elif event:
            monkeypatch.setattr(shutil, "disk_usage", lambda _: (1 << 40, 0, 0))

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Campaign, "keep", keep_and_stop)
    monkeypatch.setattr(search, "play_case", pretended)
    monkeypatch.setattr(fuzz_servers, "_lacking", lambda *_: {})
    assert cli.main(["fuzz", *options, "--runs", "2", "--jobs", "1", "--seed", "1"]) == code
    assert event in capsys.readouterr().out


def test_log_shows_progress():
    output, asked = io.StringIO(), threading.Event()

    def line():
        asked.set()
        return "still starting"

    with heartbeat(Console(file=output), line, 0.001):
        assert asked.wait(60)
    assert output.getvalue().startswith("still starting\n")
