"""Generates a system and a run from a seed, judges the run's verdict, and shrinks a case that is judged
wrongly."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields, replace
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.figures import mismatches
from tests.support.replicated.playing import Played, play
from tests.support.replicated.truth import Truth, Wrong, truth_of, what_is_wrong

LINK = ", then "
TREACHEROUS_SHARE = 0.3
PLAIN_OPTIONS = {"workload": "set", "concurrency": 6, "fixed_timing": False}


@dataclass(frozen=True)
class Case:
    design: Design
    options: Mapping[str, Any]
    interrupted_at_s: float = inf

    def __str__(self) -> str:
        design, plain = self.design, Design()
        names = [field.name for field in fields(design)]
        chosen = [f"{name}={getattr(design, name)!r}" for name in names if _differ(design, plain, name)]
        return f"Case(Design({', '.join(chosen)}), {dict(self.options)}, {self.interrupted_at_s})"


class Judged(NamedTuple):
    played: Played
    truth: Truth
    wrong: Wrong | None

    def __str__(self) -> str:
        run, system = self.played
        events = "; ".join(f"{at_s:.1f} {event}" for at_s, event in system.events)
        verdict = f"{run.status} after {run.duration_s:.1f} s: {run.reason}"
        return "\n".join(
            [verdict, *run.warnings, events, str(self.truth), *map(str, mismatches(self.played))]
        )


def _differ(one: Design, other: Design, name: str) -> bool:
    return getattr(one, name) != getattr(other, name)


def generated(seed: int) -> Case:
    random = Random(seed)
    design = _design(random)
    if random.random() < TREACHEROUS_SHARE:
        design = _made_treacherous(design, random)
    options = {
        "seed": seed,
        "workload": random.choice(["set", "set", "register"]),
        "concurrency": random.choice([1, 2, design.nodes, 2 * design.nodes, 2 * design.nodes]),
        "op_timeout_s": 3.0 + design.holds_s,
        "recovery_limit_s": 60.0,
        **_faults(random, design),
    }
    return Case(design, options, random.uniform(1, 20) if random.random() < 0.1 else inf)


def _design(random: Random) -> Design:
    pick = random.choice
    nodes, shards = pick([(3, 1), (3, 1), (3, 1), (5, 1), (6, 2)])
    primaries = pick(["claims", "claims", "winner", "winner", "none"])
    return Design(
        nodes=nodes,
        shards=shards,
        waits_s=pick([0, 0, 0, 2, NEVER, NEVER, NEVER]),
        lag_s=pick([0.2, 0.2, 1]),
        timeout_s=pick([1, 1, 3, 3, 12, 30]),
        lease_s=pick([NEVER, NEVER, 2]),
        warm_up_s=pick([0, 0, 0, 4, 12]),
        lingers_s=pick([0, 0, 5, 20, 45, NEVER]),
        restarts=pick(["as it was", "as it was", "as a follower", "as a follower", "empty"]),
        start_s=pick([0.2, 0.2, 2]),
        holds_s=pick([0, 0, 0.3, 15]),
        cold_read_s=pick([0, 0, 0, 0, 2]),
        compaction=pick(["sound", "drops from memory"]),
        clients=pick(
            ["own node", "own node", "ask on connecting", "ask each time", "shared cache", "first leader"]
        ),
        names_server=pick([False, True]),
        primaries=primaries,
        stale_s=pick([0, 0, 4]) if primaries == "winner" else 0,
        health=pick(["follows", "responds"]),
    )


def _made_treacherous(design: Design, random: Random) -> Design:
    """A loss only hides if a deposed leader keeps serving, which independent choices seldom bring about."""
    return replace(
        design,
        waits_s=random.choice([0, 0, 0, 2]),
        timeout_s=random.choice([1, 3]),
        lease_s=NEVER,
        lingers_s=random.choice([20, 45, NEVER, NEVER]),
        restarts="as it was",
        clients=random.choice(["own node", "ask on connecting", "shared cache", "first leader"]),
    )


def _faults(random: Random, design: Design) -> dict[str, Any]:
    pick = random.choice
    leader, follower = ("n1", "n3") if design.primaries == "none" else ("primary", "replica")

    def one() -> str:
        return pick(["kill:", "pause:", "partition:isolate@"]) + pick([leader, leader, leader, follower])

    def maybe_quick(situation: str) -> str:
        return f"{situation} briefly" if situation.startswith("kill") and random.random() < 0.4 else situation

    form = pick(["one", "one", "one", "chain", "chain", "overlap", "damage", "random", "random"])
    if form == "random":
        faults = [("partition",), ("kill",), ("pause",), ("partition", "kill"), ("restart", "pause")]
        return {"faults": pick(faults), "time_limit_s": 12.0, "fixed_timing": random.random() < 0.4}
    if form == "chain":
        situation = LINK.join([maybe_quick(one()), maybe_quick(one())])
    elif form == "overlap":
        first = one()
        others = [fault for fault in ("kill", "pause") if not first.startswith(fault)]
        situation = f"{pick(others)}:other {pick(['during', 'after'])} {first}"
    elif form == "damage":
        situation = LINK.join([f"compact:{leader}", pick([f"kill:{leader}", "restart:rolling"])])
    else:
        situation = maybe_quick(one())
    return {"situation": situation, "time_limit_s": 1.0, "fault_interval_s": pick([1.0, 5.0])}


def judged(case: Case) -> Judged:
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        played = play(case.design, Path(folder), interrupted_at_s=case.interrupted_at_s, **case.options)
    truth = truth_of(played)
    wrong = what_is_wrong(played, truth)
    return Judged(played, truth, Wrong.FIGURE if wrong is None and mismatches(played) else wrong)


def shrunk(case: Case, wrong: Wrong) -> Case:
    """Makes one choice after the other plain, for as long as the verdict stays wrong in the same way."""
    while simpler := next((each for each in _simpler(case) if judged(each).wrong is wrong), None):
        case = simpler
    return case


def _simpler(case: Case) -> Iterator[Case]:
    design, options, plain = case.design, case.options, Design()
    if case.interrupted_at_s < inf:
        yield replace(case, interrupted_at_s=inf)
    for name, separator in (("situation", LINK), ("situation", " during "), ("situation", " after ")):
        if separator in options.get(name, ""):
            parts = [part for part in options[name].split(separator) if ":other" not in part]
            yield from (replace(case, options={**options, name: part}) for part in parts)
    if len(options.get("faults", ())) > 1:
        yield from (replace(case, options={**options, "faults": (fault,)}) for fault in options["faults"])
    for name, value in PLAIN_OPTIONS.items():
        if options.get(name, value) != value:
            yield replace(case, options={**options, name: value})
    if design.nodes != plain.nodes:
        yield replace(case, design=replace(design, nodes=plain.nodes, shards=plain.shards))
    for field in fields(design):
        if field.name not in ("nodes", "shards") and _differ(design, plain, field.name):
            yield replace(case, design=replace(design, **{field.name: getattr(plain, field.name)}))


def explained(case: Case, wrong: Wrong) -> str:
    """The smallest form of a case whose verdict is wrong, with what happened in it."""
    smallest = shrunk(case, wrong)
    return f"{wrong.value}\n{smallest}\n{judged(smallest)}"
