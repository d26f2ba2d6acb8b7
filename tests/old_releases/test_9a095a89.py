"""The searches and findings that release 0.6.0 wrote (format 9) are opened whole, resumed and replayed."""

import shutil
import signal
from pathlib import Path

import msgspec
import pytest

from stormcellar.harness.search.servers.commands.defects import Defect
from stormcellar.harness.search.servers.journal import Journal
from tests.e2e.test_search_of_servers import started
from tests.old_releases.stored import is_read_whole
from tests.old_releases.test_d1f03056_files import records_of
from tests.support.command import eventually, harness

RELEASE = Path(__file__).parent / "9a095a89"
SEARCHES = {
    "sweep": ("runs/fuzz/20270102T074016.416Z", "set: lost after a stop in the recovery"),
    "swept dumps": ("runs/fuzz/20270102T074028.452Z", "dumps: lost after a crash"),
    "commands": ("runs/fuzz/20270102T074053.366Z", "dumps: lost notes after 82"),
    "rounds": ("runs/fuzz/20270102T074116.243Z", "set: lost"),
}
pytestmark = pytest.mark.parametrize(("search", "cause"), SEARCHES.values(), ids=SEARCHES)


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(RELEASE, tmp_path / "project")


def test_journal_loses_no_field(search, cause):
    journal, stored = Journal(RELEASE / search), records_of(RELEASE / search / "journal.jsonl")
    assert is_read_whole([each for each in stored if each["type"] == "sweep"], journal.sweeps)
    runs = [each for each in stored if each["type"] == "run"]
    for old, run in zip(runs, journal.runs, strict=True):
        assert tuple(msgspec.convert(old.pop("defects"), list[Defect])) == run.defects  # they have sets
        assert is_read_whole(old, run)
    assert journal.findings[cause].repeated(with_past=False) == 3


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("path", ["findings/1", "findings/1/finding.plan.json"])
def test_finding_is_replayed(project, search, cause, path):
    done = harness(project, "replay", f"{search}/{path}")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "it failed in 1 of 1 run"), done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
def test_search_is_resumed(project, search, cause):
    """It is interrupted once the finding has come back, because shrinking would take minutes."""
    folder = project / search
    before = (folder / "journal.jsonl").read_text()

    def reports():
        texts = [path.read_text() for path in folder.glob("findings/[0-9]/report.md")]
        return [text for text in texts if f"`{cause.removeprefix('dumps: ')}`" in text]

    with started(project, "fuzz", "--resume", search, "--runs", "1", "--jobs", "1") as resumed:
        try:
            eventually(lambda: resumed.poll() is not None or reports())
        finally:
            resumed.send_signal(signal.SIGINT)
        output = resumed.communicate()[0]
    assert cause in Journal(folder).findings, output
    assert (folder / "journal.jsonl").read_text().startswith(before)
    assert "kill -9 $n1" in reports()[0]
