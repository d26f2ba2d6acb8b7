"""Jobs on workers that are only pretended, but have a folder of their own."""

import re
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import chdir, nullcontext
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from stormcellar.errors import Failed
from stormcellar.harness.servers.executors.assignment import Deadline
from stormcellar.harness.servers.executors.builds import ExpectedBuilds
from stormcellar.harness.servers.executors.fleet import Fleet, Lost, NoWorkers
from stormcellar.harness.servers.executors.remote import PackedFile, unpack_below

FOLDER, INPUT = Path("search/runs/1"), Path("search/runs/0/schedule.jsonl")


class Workers:
    """Each of the `doomed` ones leaves ten seconds after it has got a job."""

    def __init__(self, folder, names, doomed):
        self.folder, self.present, self.doomed, self.now_s = folder, dict.fromkeys(names, 1), doomed, 0.0

    def threads(self):
        return dict(self.present)

    def submit_to(self, worker, function, *arguments):
        future = Future()
        if worker in self.doomed:
            del self.present[worker]
            self.now_s += 10
        else:
            with chdir(self.folder):
                future.set_result(function(*arguments))
        return future


def work(deadline, folder):
    for each in (folder, folder.with_name("1.proof")):
        (each / "home/empty").mkdir(parents=True)
        (each / "home/data").write_bytes(INPUT.read_bytes())
    return deadline.seconds


@pytest.fixture
def play(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    INPUT.parent.mkdir(parents=True)
    INPUT.write_bytes(b"\xff")
    Path("worker").mkdir()

    def played(names, doomed, seconds, owes_round=False):
        workers = Workers(tmp_path / "worker", names, doomed)
        with (fleet := Fleet(lambda: workers.now_s)).serving(workers):
            return fleet.play(work, Deadline(seconds, owes_round), FOLDER.absolute(), [INPUT])

    return played


def test_files_go_there_and_back(play):
    play("a", "", 60)
    assert [path.read_bytes() for path in FOLDER.parent.glob("*/home/data")] == [b"\xff"] * 2
    assert (FOLDER / "home/empty").is_dir()
    assert not list(Path("worker/search").iterdir())


@pytest.mark.parametrize(
    ("doomed", "seconds", "outcome"),
    [("a", 60, 50), ("a", 5, Lost(is_fatal=False)), ("abc", 60, Lost(is_fatal=True))],
)
def test_lost_job_gets_remaining_time(play, doomed, seconds, outcome):
    assert play("abcd", doomed, seconds) == outcome


def test_search_without_workers_stops(play):
    with pytest.raises(NoWorkers):
        play("a", "a", 5, owes_round=True)


def test_files_stay_in_the_search(tmp_path):
    with pytest.raises(Failed):
        unpack_below([PackedFile(f"{tmp_path}/runs/../other", 0o600, "")], tmp_path / "runs")
    assert not list(tmp_path.iterdir())


@pytest.mark.real
@pytest.mark.parametrize("names", ["ab", "a"])
def test_worker_with_another_build_is_refused(tmp_path, monkeypatch, names):
    def install(version):
        (tmp_path / version).mkdir(exist_ok=True)
        (program := tmp_path / version / "shelf").write_text(f"#!/bin/sh\necho shelf {version}")
        program.chmod(0o755)
        monkeypatch.setenv("PATH", str(program.parent))

    class WithBuilds(Workers):
        def submit_to(self, worker, function, *arguments):
            install("1.0.0" if worker == "a" else "2.0.0")
            with ThreadPoolExecutor() as threads:
                return threads.submit(function, *arguments)

    monkeypatch.chdir(tmp_path)
    install("2.0.0")
    builds = ExpectedBuilds.here(Mock(create_system=lambda *_: Mock(programs=["shelf"])), "shelf", ())
    outcome = pytest.raises(NoWorkers) if names == "a" else nullcontext()
    with (fleet := Fleet()).serving(WithBuilds(tmp_path, names, "")), outcome:
        assert fleet.play(partial(builds.checked, lambda *_: "done"), Deadline(60, False), FOLDER) == "done"
    assert re.fullmatch(r"its shelf is shelf 1\.0\.0 .*, but ours is shelf 2\.0\.0 .*", fleet.refused["a"])
    assert list(fleet.finished) == list(names[1:])
