"""The manual has every bundled description, and the docstrings that its web site shows are complete."""

from __future__ import annotations

import inspect
import re

import pytest

from docs.docstrings import attribute_docstring
from docs.hooks import description
from docs.includes import ROOT
from docs.tables import table
from stormcellar import LargeValues
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.own_faults import declared_faults

PAGES = ROOT / "docs/reference"


@pytest.mark.parametrize("comment", ["table: system:", "system: "])
def test_page_has_every_description(comment: str) -> None:
    listed = re.findall(rf"<!-- {comment}(\S+) -->", (PAGES / "descriptions.md").read_text())
    assert sorted(listed) == list(lookup.names())


def test_table_has_declarations() -> None:
    rows = table("system:etcd")
    assert "| settings | `locks`, `releases`, **`snapshot_count`**," in rows
    assert "| fault `move-leader` | Makes the node the leader. |" in rows
    assert "| `nested-transactions` | Each transaction is the only step of another one. |" in rows
    assert "| untested | gRPC itself," in rows


@pytest.mark.slow
@pytest.mark.parametrize("name", lookup.names())
def test_description_explains_its_names(name: str) -> None:
    kind = description(name)
    text = " ".join(f"{base.__doc__} {base.__init__.__doc__}" for base in kind.__mro__)
    assert [setting for setting in lookup.settings_of(kind) if f"`{setting}`" not in text] == []
    for fault in declared_faults(kind):
        assert inspect.getdoc(getattr(kind, fault.method)), fault.name
    for behaviour in behaviours_of(kind).values():
        attribute = behaviour.name.replace("-", "_")
        owner = next(base for base in kind.client.__mro__ if attribute in vars(base))
        assert isinstance(behaviour, LargeValues) or attribute_docstring(owner, attribute), behaviour.name


@pytest.mark.parametrize("name", ["Database", "Client", "Node", "NodeControl"])
def test_page_names_rendered_members(name: str) -> None:
    """Readers on GitHub do not see the docstrings."""
    prose, _, comments = (PAGES / "api.md").read_text().partition("## All names")
    (members,) = re.findall(rf"<!-- api: {name} (.*) -->", comments)
    assert [member for member in members.split() if not re.search(rf"[`.]{member}\b", prose)] == []
