"""How much a randomized test tries: its seeds, and its Hypothesis examples.

`STORMCELLAR_VOYAGES=1000` sets the number of seeds of every test, which is worth doing after a change of a
protocol. `STORMCELLAR_FIRST_SEED` moves the seeds, as `make test-nightly` does.
"""

from __future__ import annotations

import os

from tests.support import tiers

FAST_EXAMPLES = 10


def seeds(count: int) -> range:
    """Seeds for a test that must pass with any seed. Use `range` for a test that needs particular ones."""
    first = int(os.environ.get("STORMCELLAR_FIRST_SEED", 0))
    return range(first, first + int(os.environ.get("STORMCELLAR_VOYAGES", count)))


def examples(count: int) -> int:
    """The value for `@settings(max_examples=...)`: `count`, but only a few in the fast tier."""
    return min(count, FAST_EXAMPLES) if tiers.current is tiers.Tier.FAST else count
