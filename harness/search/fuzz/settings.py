"""The settings of a system that decide which faults it survives, such as Redis' `appendfsync`.

A search chooses such a setting to fit the faults of a run, instead of leaving those faults out.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import product
from typing import NamedTuple

from stormcellar.harness.definitions.database.database import Option

Settings = Mapping[str, Option]


class Variant(NamedTuple):
    """A system with these values of the deciding settings."""

    settings: Settings
    system: object


def deciding(
    system: object, choices: Mapping[str, Sequence[Option]], create: Callable[[Settings], object]
) -> dict[str, Sequence[Option]]:
    """Those of the `choices` that can change the system's `survives`."""
    usual = getattr(system, "survives", None)
    if not usual:
        return {}
    return {
        name: values
        for name, values in choices.items()
        if any(getattr(create({name: value}), "survives", None) != usual for value in values)
    }


def variants(choices: Mapping[str, Sequence[Option]], create: Callable[[Settings], object]) -> list[Variant]:
    combinations = [dict(zip(choices, values, strict=True)) for values in product(*choices.values())]
    return [Variant(settings, create(settings)) for settings in combinations]
