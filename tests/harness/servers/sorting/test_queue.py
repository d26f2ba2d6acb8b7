"""The failures that wait for a later job."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.backlog import Backlog, Unshrunk
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.sorting.queue import TURNS_MAX, SortingQueue
from tests.harness.servers.report.test_overview import run

LOST = "dumps: lost *"
SHOWN, OTHER = [
    Unshrunk(Plan(), script, "lost *", script) for script in (Script(("put k1",)), Script(("put k2",)))
]


@pytest.fixture
def journal(tmp_path):
    journal = Journal(tmp_path)
    journal.add(run(LOST, script=SHOWN.script))
    return journal


@pytest.fixture
def queue(journal):
    queue = SortingQueue(journal, NAMES_ONLY)
    queue.add(Backlog((OTHER, SHOWN)))
    return queue


def test_new_finding_comes_first(queue, journal):
    assert queue.next(only_news=False).failures == (SHOWN,)
    assert queue.next(only_news=False) is None, "one job at a time"
    defect = Defect("lost *", 1, SHOWN.script, frozenset(["lost *"]))
    journal.add(run(defect.finding, script=SHOWN.script, is_shrunk=True))
    queue.finish(run().with_sorted(defects=(defect,), explained=(SHOWN.key,)))
    for read in (journal, Journal(journal.folder)):
        assert [(name, read.numbers[name]) for name in read.findings] == [("dumps: lost * after put", 1)]
    assert queue.next(only_news=True) is None
    assert queue.next(only_news=False).failures == (OTHER,)


def test_other_symptom_explains_nothing(queue, journal):
    queue.next(only_news=True)
    queue.finish(run().with_sorted(explained=(("gained *", SHOWN.script),)))
    assert list(journal.findings) == [LOST]


@pytest.mark.parametrize("ending", ["no time", "no result", "in vain", "cut short"])
def test_nothing_leaves_in_silence(queue, journal, ending):
    jobs = 0
    while ending != "no time" and (backlog := queue.next(only_news=False)):
        results = {"no result": None, "in vain": run(), "cut short": replace(run(), backlog=backlog)}
        queue.finish(results[ending])
        jobs += 1
    queue.give_up()
    assert (list(journal.findings), journal.unsorted) == ([LOST], 1)
    assert jobs <= 1 + TURNS_MAX
