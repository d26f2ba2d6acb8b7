"""The manual's tables about descriptions of databases, each as its header and its rows."""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Sequence
from typing import Final

from docs.docstrings import attribute_docstring, module_docstring
from docs.hooks import description
from stormcellar import Client, Database, LargeValues
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.own_faults import declared_faults

LEAVES_OUT: Final = "It leaves out "
"""Begins the paragraph of a description's module docstring that lists what it does not test."""


def client_rows() -> Iterator[Sequence[str]]:
    """The table of operations in the docstring of `Client`."""
    for line in (inspect.getdoc(Client) or "").splitlines():
        if line.startswith("| "):
            yield [cell.strip() for cell in line.split("|")[1:-1]]


def system_rows(name: str) -> Iterator[Sequence[str]]:
    """What a bundled description declares. The settings that a search chooses are bold."""
    kind = description(name)
    yield f"`{name}`", lookup.outline(name).summary.partition("; see docs/")[0]
    if len(kind.levels) > 1:
        yield "levels", ", ".join(f"`{level}`" for level in kind.levels)
    if settings := lookup.settings_of(kind):
        cells = [f"**`{key}`**" if key in kind.search_settings else f"`{key}`" for key in settings]
        yield "settings", ", ".join(cells)
    yield from _behaviour_rows(kind)
    for fault in declared_faults(kind):
        if fault.method in vars(kind):
            yield f"fault `{fault.name}`", _first_sentence(inspect.getdoc(getattr(kind, fault.method)) or "")
    for paragraph in module_docstring(kind).split("\n\n"):
        if paragraph.startswith(LEAVES_OUT):
            yield "untested", " ".join(paragraph.removeprefix(LEAVES_OUT).split()).removesuffix(".")


def _behaviour_rows(kind: type[Database]) -> Iterator[Sequence[str]]:
    """A description that extends another one only lists the behaviours that it adds."""
    if "client" not in vars(kind):
        return
    for name, behaviour in behaviours_of(kind).items():
        attribute = name.replace("-", "_")
        if attribute not in vars(kind.client):
            continue
        if isinstance(behaviour, LargeValues):
            yield f"`{name}`", f"Values have up to {behaviour.size_kib} KiB."
        else:
            yield f"`{name}`", _first_sentence(attribute_docstring(kind.client, attribute))


def _first_sentence(text: str) -> str:
    return " ".join(text.split()).partition(". ")[0].removesuffix(".") + "."
