"""The faults of a swarm: each run has only a few kinds, because one fault can hide the bug that another would
find (Groce and others 2012, "Swarm testing").

Consecutive seeds take their first fault from a list in turn, so that even twenty runs have tried the main
ones.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from stormcellar.harness.core.generators.seeded import choice, fork, shuffled
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.search.fuzz.space import Space, in_some_form

STALL: Final = "power-stall"
OUTAGES: Final = frozenset({"partition", "kill", "pause"})
"""The faults that keep nodes away for as long as they last. Some runs hold them beyond the system's
timeouts."""
LEADING: Final[Sequence[str]] = (
    *(STALL, "partition", "", "membership", STALL, "packets", "kill", "clock"),
    *(STALL, "pause", "membership", "step", STALL, "partition", "packets", "rot"),
    "other",
)
"""Consecutive seeds take their first fault from this list in turn, so that even a short search tries each.
The empty name is a run without faults, and `other` stands for any fault that the list lacks."""
COMPANIONS: Final = (0, 0, 0, 1, 1, 1, 2, 3)
"""The number of further faults in a run."""
HEAVY_LOSS: Final = ("packets:loss=0.1@all", "packets:loss=0.2@all", "packets:loss=0.3@all")
"""The replicas of a key only differ often if many messages are lost."""


def strikes(space: Space) -> list[str]:
    """The faults at single steps that the test allows, because it allows faults that do the same harm."""
    if not space.has_peers or "steps" in space.definition.skip_aims:
        return []
    allowed = set(space.supported)
    needs = {STALL: {"power"}, "step": {"kill", "partition"}}
    skipped = space.definition.skip_faults
    return [name for name, needed in needs.items() if needed <= allowed and name not in skipped]


def few_faults(available: Sequence[str], turn: int, seed: int) -> tuple[str, ...]:
    """The fault whose `turn` it is, and perhaps a few others."""
    leading = [name for name in LEADING if name in ("", "other", *available)]
    first = leading[turn % len(leading)]
    if not first or not available:
        return ()
    if first == "other":
        unlisted = [name for name in available if name not in LEADING]
        first = choice(fork(seed, "other"), unlisted or list(available))
    weighted = [*available, *[name for name in leading if name in available]]
    others = [name for name in dict.fromkeys(shuffled(fork(seed, "companions"), weighted)) if name != first]
    names = [first, *others[: choice(fork(seed, "number"), COMPANIONS)]]
    return tuple([_form(name, available, seed) for name in _survivable(names)])


def _survivable(names: Sequence[str]) -> list[str]:
    """Keeps one of the faults that destroy replicas. Each leaves a good one, but two together might not."""
    losing = [name for name in names if name in catalog.FAULTS and catalog.FAULTS[name].loses_copies]
    return [name for name in names if name not in losing[1:]]


def _form(name: str, available: Collection[str], seed: int) -> str:
    if name == STALL:
        return stall_form(available, seed)
    if name == "step":
        return choice(fork(seed, name), (name, f"{name}:forget", f"{name}:strand"))
    if name == "packets" and choice(fork(seed, "loss"), (True, True, False)):
        return choice(fork(seed, name), HEAVY_LOSS)
    return in_some_form(name, seed) if name in catalog.FAULTS else name


def stall_form(available: Collection[str], seed: int) -> str:
    """A stall only cuts nodes off if the test allows partitions."""
    forms = [f"{STALL}:restart"]
    if "partition" in available:
        forms += [STALL, f"{STALL}:isolate"]
    return choice(fork(seed, STALL), forms)
