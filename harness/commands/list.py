"""`harness list`: the names of workloads, faults, clusters, levels, models and systems."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from typing import Final

from rich.table import Table

from stormcellar import levels
from stormcellar.checkers.models import MODELS
from stormcellar.harness.core.plan.plan_file import value_text
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.terminal import Console, Text

NAMES: Final[Mapping[str, Mapping[str, str]]] = {
    "workloads": {name: kind.summary for name, kind in catalog.WORKLOADS.items()},
    "faults": {name: kind.summary for name, kind in catalog.BUILT_IN_FAULTS.items()},
    "amounts": {place: str(amount) for place, amount in catalog.AMOUNTS.items()},
    "clusters": {name: kind.summary for name, kind in catalog.CLUSTERS.items()},
    "levels": {**levels.NAMES, "r=R,w=W": "R replicas answer a read and W a write"},
    "models": {name: model.summary for name, model in MODELS.items()},
    "systems": {},
}
"""Those of the systems are read when they are shown, as their libraries take a while to import."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("kind", nargs="?", choices=NAMES, help="list only these")


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    """A terminal shows a table that fits it. Elsewhere each name has one line."""
    console = Console()
    table = Table.grid(padding=(0, 2))
    for kind in [args.kind] if args.kind else NAMES:
        for name, summary in (_systems() if kind == "systems" else NAMES[kind]).items():
            label = kind.removesuffix("s")
            if console.is_terminal:
                cells = (Text(label, "dim"), Text(name, "bold"), Text(summary))
                table.add_row(*cells[1 if args.kind else 0 :])
            else:
                console.print(Text(f"{label:<10}{name:<17} {summary}"), soft_wrap=True)
    if console.is_terminal:
        console.print(table)
    return 0


def _systems() -> dict[str, str]:
    """For each system of the gallery its summary, and the values of its options."""
    found = {}
    for name in lookup.names():
        summary, examples = lookup.outline(name)
        try:
            kind = lookup.find(name).kind
        except PlanError as error:
            found[name] = str(error)
            continue
        settings = [f"{setting}={value_text(value)}" for setting, value in lookup.settings_of(kind).items()]
        lists = {
            "levels": getattr(kind, "levels", ()),
            "settings": settings,
            "examples": [f"{name}-{example}" for example in examples],
        }
        found[name] = "; ".join(
            [summary, *(f"{key} {', '.join(words)}" for key, words in lists.items() if words)]
        )
    return found
