"""The manual has every keyword of `run` and every option of the plugin, as the code has them."""

from __future__ import annotations

import re

import pytest

from docs.includes import ROOT, pages, with_tables
from stormcellar.harness.api.options import Options
from stormcellar.old_names import KEYWORDS

PAGE = (ROOT / "docs/reference/options.md").read_text().partition("## The pytest plugin")[0]


@pytest.mark.slow
def test_pages_have_current_tables() -> None:
    """`python -m docs.includes` refreshes them."""
    assert [page.name for page in pages() if with_tables(page.read_text()) != page.read_text()] == []


@pytest.mark.slow
def test_outdated_table_is_replaced() -> None:
    page = with_tables("<!-- table: keywords -->\n\n| old |\n\ntext\n")
    assert "| old |" not in page
    assert page.endswith("| `--chaos-seed` | `--seed` |\n\ntext\n")
    assert "| `op_timeout` | `10`; store: `1` |" in page


def test_each_keyword_stands_once() -> None:
    listed = re.findall(r"^\| `(\w+)` \|", PAGE, re.MULTILINE)
    assert sorted(listed) == sorted(Options.__annotations__.keys() - KEYWORDS.keys())


def test_old_keywords_are_listed() -> None:
    page = (ROOT / "docs/reference/older-styles.md").read_text()
    assert [keyword for keyword in KEYWORDS if f"`{keyword}`" not in page] == []
