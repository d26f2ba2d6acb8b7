"""The pages of the faults: a section for each, complete in the index, with examples that are accepted."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import get_args

import pytest

from stormcellar import Service
from stormcellar.harness.core.interfaces import situation
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interleaving.turns import Moment
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.catalog import BUILT_IN_FAULTS as FAULTS
from stormcellar.harness.one_run.assembly.catalog import CLUSTERS, NODE_CHANGES
from stormcellar.harness.simulator.programs.cluster import ProgramCluster
from stormcellar.nemesis.compose import AMOUNTS, make_faults
from tests.support.vault import VAULT

PAGES = Path(__file__).resolve().parents[2] / "docs/reference/faults"
FIVE = ("n1", "n2", "n3", "n4", "n5")


def links() -> list[tuple[str, str, str]]:
    """The name, the page and the anchor in each row of the index."""
    return re.findall(
        r"^\| \[([\w-]+)\]\(([\w./]+\.md|)#([\w-]+)\) \|", (PAGES / "README.md").read_text(), re.MULTILINE
    )


def section(name: str) -> str:
    (page,) = [page for fault, page, _ in links() if fault == name]
    text = (PAGES / (page or "README.md")).read_text()
    return text.partition(f"## {name}\n")[2].partition("\n##")[0]


def test_index_has_order_of_healing() -> None:
    assert [(name, anchor) for name, _, anchor in links()] == [(name, name) for name in FAULTS]


def test_index_has_supported_clusters() -> None:
    plans = (
        Plan(cluster="sim"),
        Plan(cluster="local"),
        Plan(cluster="netns"),
    )
    clusters = [CLUSTERS[plan.cluster].make(plan) for plan in plans]
    rows = re.findall(
        r"^\| \[([a-z-]+)\].* \| (yes|programs|-) \| (yes|-) \| (yes|-) \|$",
        (PAGES / "README.md").read_text(),
        re.MULTILINE,
    )
    programs = ProgramCluster(Service(["python"]), ("n1",), 0)

    def cell(kind, cluster):
        if kind.name in NODE_CHANGES:  # the store has its own faults for that
            cluster = CLUSTERS[cluster.name].make(Plan(cluster=cluster.name, system=VAULT))
        of_programs = cluster.name == "sim" and kind.supported(programs)
        return "yes" if kind.supported(cluster) else "programs" if of_programs else "-"

    assert rows == [(name, *(cell(kind, cluster) for cluster in clusters)) for name, kind in FAULTS.items()]


def test_index_has_amounts() -> None:
    rows = re.findall(
        r"^\| `(\S+?)(=\S+)` \| (.*) \| .* \|$", (PAGES / "README.md").read_text(), re.MULTILINE
    )
    limits = [
        (place, form, [float(figure) for figure in re.findall(r"-?[0-9.]+", rest)])
        for place, form, rest in rows
    ]
    assert limits == [
        (
            place,
            amount.form,
            [*(measure.least for measure in amount.measures), *(measure.most for measure in amount.measures)],
        )
        for place, amount in AMOUNTS.items()
    ]


def test_index_has_default_targets() -> None:
    table = (PAGES / "README.md").read_text().partition("| faults | default targets |")[2].partition("##")[0]
    listed = {}
    for faults, targets in re.findall(r"^\| (`.*`) \| (`.*`) \|$", table, re.MULTILINE):
        for fault in re.findall("`(.+?)`", faults):
            listed[fault] = set(re.findall("`(.+?)`", targets))
    for name, fault in FAULTS.items():
        for kind, described in fault.kinds.items():
            if name != "partition":  # its targets are shapes, which have their own table
                assert listed.get(f"{name}:{kind}", listed.get(name, set())) == set(described.targets), name


def rows_below(heading: str, page: Path) -> list[list[list[str]]]:
    """The quoted words in each cell of a section's table, for the rows that begin with one."""
    text = page.read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    rows = re.findall(r"^\| (`.*) \|$", text, re.MULTILINE)
    return [[re.findall("`(.+?)`", cell) for cell in row.split(" | ")] for row in rows]


def test_reference_has_every_fault_event() -> None:
    rows = rows_below("Names in the history", PAGES / "README.md")
    listed = {name: (set(injections), set(healings)) for (name,), injections, healings in rows}
    faults = make_faults(map(FaultSpec.parse, FAULTS), FIVE, known=FAULTS)
    assert listed == {fault.name: (set(fault.requested.effects), fault.requested.ends) for fault in faults}


def test_reference_has_every_turn() -> None:
    rows = rows_below("The turns of an interleaving", PAGES.parent / "shrinking.md")
    assert {turn for turns, _ in rows for turn in turns} == set(get_args(Moment))


def test_reference_has_words_of_situations() -> None:
    constants = [value for name, value in vars(situation).items() if name.isupper()]
    words = {value for value in constants if isinstance(value, str) and value.isalpha()}
    text = (PAGES / "README.md").read_text().partition("`--situation`")[2].partition("\n#")[0]
    assert words <= set(" ".join(re.findall("`(.+?)`", text)).split())


@pytest.mark.parametrize("name", [*FAULTS, "README"])
def test_examples_have_known_faults(name: str) -> None:
    text = (PAGES / "README.md").read_text() if name == "README" else section(name)
    examples = re.findall(r"^    (?:sudo )?harness run .*", text, re.MULTILINE)
    examples += [f"--faults {asked}" for asked in re.findall(r'faults=\["(.*?)"\]', text)]
    assert examples
    for example in examples:
        words = shlex.split(example)
        asked = words[words.index("--faults") + 1].split(",")
        faults = make_faults(map(FaultSpec.parse, asked), FIVE, known=FAULTS)
        assert name == "README" or name in [fault.name for fault in faults]
