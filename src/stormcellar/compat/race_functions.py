"""Functions of earlier releases, which nothing here uses any more."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from stormcellar.checkers.serial.findings import SerialAnomaly, WrongValue
from stormcellar.harness.overlaps.diagnosis.causes import StaleRead
from stormcellar.harness.races.diagnosis import doubts
from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.model.operations import ModelTable
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.harness.search.fingerprint import take_fingerprint
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step


def surroundings(root: Path, environment: Mapping[str, str]) -> str:
    """A digest of the environment, the installed packages, and the project's files."""
    fingerprint = take_fingerprint((), environment, [root], [root / "runs"], sys.maxsize)
    return fingerprint.digest if fingerprint else ""


def moved_path(path: str, other: str) -> str:
    """Gives `/orders/7/pay` the id of `/orders/3/cancel`. Only ids within their common beginning are
    replaced."""
    parts = path.split("/")
    for at, (own, theirs) in enumerate(zip(parts, other.split("/"), strict=False)):
        if own != theirs and not all(
            re.search(r"\d", part) and not re.fullmatch(r"v\d+", part) for part in (own, theirs)
        ):
            break
        parts[at] = theirs
    return "/".join(parts)


def is_acting(path: str, discards_result: bool) -> bool:
    """Whether the call of a mock with this qualified name has an effect."""
    return path in known.EFFECTS or (discards_result and path not in known.HARMLESS)


def may_rely_on_caller(played: PlayedTry, at: int, write: Step | None, columns: Iterable[str]) -> bool:
    """Whether the caller of a helper may prevent a race."""
    suspicion = doubts.Suspicion(SerialAnomaly("data", "", ""), played, at, None, write, list(columns))
    return bool(doubts.may_be_dry_run(suspicion) or doubts.caller_may_lock(suspicion))


def protection_by_callers(played: PlayedTry, stale: StaleRead | None) -> str:
    """How the callers in production prevent the race of this try, if they do."""
    suspicion = doubts.Suspicion(SerialAnomaly("data", "", ""), played, stale=stale)
    doubt = doubts.admin_has_locked(suspicion) or doubts.row_is_new(suspicion)
    return doubt.reason if doubt else ""


def only_race_for_row(steps: Sequence[Step], model: str) -> bool:
    """Whether the steps only race for one row of the class `model`, whose table is guessed from that name."""
    accesses = [access for step in steps for access in footprint(step).accesses]
    letters = "_?".join(model.lower())
    references = frozenset(
        (access.name, column)
        for access in accesses
        for column in access.rows
        if re.fullmatch(f"{letters}_?id", column.lower())
    )
    tables = {each.name for each in accesses if re.fullmatch(f"(.*_)?{letters}(e?s)?", each.name.lower())}
    guessed = ModelTable(model, min(tables, default=""), "id", references)
    return len(tables) <= 1 and doubts.only_race_for_one_row(steps, guessed)


def other_explanation(values: Sequence[WrongValue], played: PlayedTry) -> str:
    """What other than a race explains all of these values, if anything does."""
    suspicion = doubts.Suspicion(
        SerialAnomaly("response", "", "", family="response"), played, wrong_values=values
    )
    found = doubts.order_is_open(suspicion), doubts.row_has_second_session(suspicion)
    return "; ".join(doubt.reason for doubt in found if doubt)


WAITING_S = 0.1
"""A statement of SQLite that took this long was taken to wait for a lock."""
