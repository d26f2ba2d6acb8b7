"""A search prints the same note of many runs once, with its count."""

import pytest

from stormcellar.checkers.notes import Remark
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.evidence import REMARKS_MAX, AllEvidence, Evidence
from stormcellar.harness.one_run.analysis.node_errors import node_errors
from stormcellar.harness.one_run.analysis.node_paths import NodePaths
from stormcellar.harness.one_run.analysis.tolerated import notes_of_search, tolerated

LOG = """Exception in thread Thread-1:
Traceback (most recent call last):
  File "{home}/node.py", line 7, in load
FileNotFoundError: No such file: '{home}/data/log'
"""


def exceptions_of(folder):
    run = RunDir(folder)
    run.nodes.mkdir(parents=True)
    for node in ("n1", "n2"):
        (run.nodes / f"{node}.log").write_text(LOG.format(home=run.nodes / "data" / node))
    return list(tolerated(Verdict("run", Status.VALID, "", parts=(node_errors(Plan(), run, []).verdict,))))


def test_exception_in_each_nodes_folder(tmp_path):
    note, _ = notes_of_search([exceptions_of(tmp_path / name) for name in "abc"], "{}")
    assert note.startswith("in 3 runs")
    assert note.endswith("No such file: 'data/log' (node.py:7)")


@pytest.mark.parametrize(
    ("path", "short"),
    [
        ("/tmp/stormcellar-k2xw81cd/nodes/data/n2/lib/node.py", "lib/node.py"),
        ("/tmp/stormcellar-k2xw81cd/n1/node.py", "node.py"),
        ("runs/latest/nodes/data/n1/node.py", "node.py"),
        ("/src/stormcellar-examples/app/node.py", "/src/stormcellar-examples/app/node.py"),
    ],
)
def test_paths_below_a_nodes_folder(path, short):
    paths = NodePaths(["n1", "n2"])
    assert paths.file(path) == short
    assert paths.text(f"cannot open({path}), nor /etc/hosts") == f"cannot open({short}), nor /etc/hosts"


def noted(*remarks):
    return Evidence(remarks=tuple(remark.text for remark in remarks), notes=remarks)


def test_remarks_are_counted_by_topic():
    runs = [noted(Remark("slow", f"it took {seconds} s"), Remark("full", "it was full")) for seconds in "123"]
    assert AllEvidence([*runs, Evidence(remarks=("it is old",))]).notes(()) == [
        "in one of the runs, it took 1 s (and likewise in 2 more)",
        "in 3 of the runs, it was full",
        "in one of the runs, it is old",
    ]


def test_further_remarks_are_counted():
    runs = [noted(Remark(str(topic), str(topic))) for topic in range(REMARKS_MAX + 2)]
    assert AllEvidence(runs).notes(())[-1].startswith("2 more")
