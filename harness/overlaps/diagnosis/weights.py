"""Decides how much each step has to do with the failure, so that the others can be folded."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from enum import IntEnum
from typing import Final

from stormcellar.harness.overlaps.diagnosis.scene import Scene, is_blocking
from stormcellar.harness.statements.datastores.base import Role
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step

_WORD: Final = re.compile(r"\w[\w@.-]*\w")


class Weight(IntEnum):
    """The lightest rows are folded first, and `NONE` always."""

    NONE = 0
    CONTEXT = 1
    """The `BEGIN` of a transaction that is shown, and reads of what is not contested."""
    RELATED = 2
    """Changes, calls of other nodes, and steps that have a value of the assertion."""
    CONTESTED = 3
    ESSENTIAL = 4
    """The steps of a pattern, those that a fault has hit, and the frame of the story."""


def words_of(text: str) -> set[str]:
    return set(_WORD.findall(text))


def mentions(step: Step, words: Collection[str]) -> bool:
    """Whether one of the values that a step has sent is among the words."""
    return any(word in step.text for word in words) and not (
        words_of(step.text) - words_of(step.shape)
    ).isdisjoint(words)


def is_idle(step: Step) -> bool:
    """Whether a worker has asked Redis for a job in vain."""
    is_waiting = step.answered_ns is None and is_blocking(step)
    return step.operation is None and step.uses_keys and (step.is_empty or is_waiting)


def weigh(
    scene: Scene, given: dict[Step, Weight], values: Collection[str], at_most: Weight
) -> dict[Step, Weight]:
    """`given` has the weights that are known, and `values` are the words of the assertion. The other
    steps weigh `at_most` this."""
    weights: dict[Step, Weight] = {}
    seen: set[object] = set()
    for step in scene.steps:
        own = max(given.get(step, Weight.NONE), min(at_most, _weight(scene, step, values)))
        alike = scene.actor(step), step.text, step.result, step.interference
        is_repeated = alike in seen and (step.has_failed or step.is_empty or not footprint(step).writes)
        weights[step] = min(own, Weight.CONTEXT) if is_repeated and own < Weight.ESSENTIAL else own
        seen.add(alike)
    for own_steps in {id(each): each for each in scene.transactions.values()}.values():
        _frame(own_steps, weights)
    return weights


def _weight(scene: Scene, step: Step, values: Collection[str]) -> Weight:
    if not scene.is_applications(step):
        return Weight.NONE
    if step.is_chatter or (step.sender == "clients" and step.protocol == "other"):
        return Weight.RELATED if step.has_failed and step.uses_tables else Weight.NONE
    found = footprint(step)
    if step.has_failed and step.error != "NOSCRIPT":
        return Weight.CONTESTED
    if not found.accesses or is_idle(step):
        return Weight.NONE
    request = None if step.operation is None else scene.requests.get(step.operation)
    if request is not None and request.is_check and not found.writes:
        return Weight.RELATED if step.sender != "clients" and mentions(step, values) else Weight.CONTEXT
    is_change = found.writes and not step.is_empty
    return (
        Weight.RELATED if is_change or step.protocol == "http" or mentions(step, values) else Weight.CONTEXT
    )


def _frame(transaction: Sequence[Step], weights: dict[Step, Weight]) -> None:
    """Shows where a transaction began and ended, if it has changed something that is shown."""
    changes = [weights[step] for step in transaction if footprint(step).writes]
    if heaviest := max(changes, default=Weight.NONE):
        for step in transaction:
            shape = step.shape.upper()
            if shape.startswith(("COMMIT", "END", "ROLLBACK")):
                weights[step] = max(weights[step], heaviest)
            elif Role.BEGINS in step.roles:
                weights[step] = max(weights[step], Weight.CONTEXT)
