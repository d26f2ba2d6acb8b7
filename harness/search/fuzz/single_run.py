"""One run of a campaign."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.trial import Trial, play
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def run_seed(
    given: Mapping[str, Any], seed: int, like: Plan | None = None, definition: Definition = NAMES_ONLY
) -> Trial:
    """Draws and plays the plan of `seed`. The arguments are those of `drawn`."""
    return play(*drawn(given, seed, like, definition))
