"""docs/reference/options.md has every keyword of `run`, with the default that the code has.

A cell of the column "default" is `none` or a Python value, which "; store:" and the value for the bundled
store may follow. Only the keywords in `DESCRIBED` have other words there.
"""

from __future__ import annotations

import ast
import re
from typing import Any

import pytest

from docs.includes import ROOT
from stormcellar import Scenario, Service, operation
from stormcellar.harness.api.options import Options, RunOptions, read_arguments
from stormcellar.harness.api.request import DEFAULT_RUNS
from stormcellar.harness.api.result import SHRINK_S
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.planning.plan_file import FIELDS
from stormcellar.old_names import KEYWORDS

PAGE = (ROOT / "docs/reference/options.md").read_text().partition("## The pytest plugin")[0]
ROW = re.compile(r"^\| `(\w+)` \| (.*?) \|", re.MULTILINE)
DESCRIBED = {"search_time", "keep_going", "seed", "jobs", "workload", "level", "nodes", "clients"}
"""Their defaults depend on the test, the system or the machine."""
OF_RUN = {
    "runs": DEFAULT_RUNS,
    "shrink": SHRINK_S,
    "dask": None,
    "plan": None,
    "check_determinism": False,
    "only_earlier": False,
    "accept_all": False,
}
"""The defaults that are neither in the plan nor in the definition."""


class Reads(Scenario):
    @operation(reads=True)
    def read(self) -> None:
        pass


def default_of(keyword: str, system: Service | None) -> Any:
    if keyword in OF_RUN:
        return OF_RUN[keyword]
    given, definition = read_arguments(system, system and Reads, {})
    if field := FIELDS.get(keyword.replace("_", "-")):
        return getattr(complete(given, (), definition), field)
    return getattr(definition, keyword)


def test_each_keyword_stands_once() -> None:
    listed = [keyword for keyword, _ in ROW.findall(PAGE)]
    assert sorted(listed) == sorted(Options.__annotations__.keys() - KEYWORDS.keys())


def test_keywords_that_pytest_lacks() -> None:
    listed = {keyword for keyword, _ in ROW.findall(PAGE.partition("## The place of the nodes")[2])}
    assert listed == Options.__annotations__.keys() - RunOptions.__annotations__.keys()


def test_old_keywords_are_listed() -> None:
    page = (ROOT / "docs/reference/older-styles.md").read_text()
    assert [keyword for keyword in KEYWORDS if f"`{keyword}`" not in page] == []


@pytest.mark.parametrize(("keyword", "cell"), [row for row in ROW.findall(PAGE) if row[0] not in DESCRIBED])
def test_default_is_current(keyword: str, cell: str) -> None:
    of_service, _, of_store = cell.partition("; store: ")
    for system, text in ((Service(["app", "{port}"]), of_service), (None, of_store or of_service)):
        default = default_of(keyword, system)
        if text == "none":
            assert default in (None, "", ())
        else:
            documented = ast.literal_eval(text.strip("`"))
            assert default == (tuple(documented) if isinstance(documented, list) else documented)
