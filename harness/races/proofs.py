"""Asks the judge about a try: first for a guess, and for a proof only if the search's loop wants one."""

from __future__ import annotations

from collections.abc import Callable, Collection

from msgspec.structs import replace

from stormcellar.checkers.serial.findings import Harm, Judged, SerialAnomaly, Undecided
from stormcellar.harness.races.causes import Blamed, Played
from stormcellar.harness.races.operations import RequestId
from stormcellar.harness.races.results import Finding, Message, Proof, Symptom
from stormcellar.harness.races.schedules import ScheduleRunner
from stormcellar.harness.statements.footprints import footprint


class NotJudged(Exception):
    """A try says nothing, for the reason in the text."""


class Prover:
    """`tell` passes a message to the loop, and returns whether that asks for a proof."""

    def __init__(
        self, tell: Callable[[Message], bool], is_strict: bool, with_fake_redis: Collection[RequestId]
    ) -> None:
        self._tell = tell
        self._is_strict = is_strict
        self._with_fake_redis = with_fake_redis

    def symptoms(self, runner: ScheduleRunner, played: Played) -> list[Symptom]:
        """What is wrong with the runner's last try. Each symptom is a `Finding` if it was proved. Raises
        `NotJudged`.

        A proof takes some twenty serial plays, so the judge first answers as if they all equalled the first
        one. More plays can only explain a difference, and so a guess misses nothing."""
        if isinstance(answer := runner.guess(), Judged):
            symptoms = [blamed.symptom for blamed in self._blamed(answer, played)]
            if not any(map(self._tell, symptoms)):
                return symptoms
        found: list[Finding] = []
        try:
            found = self._proved(runner, played)
        finally:
            self._tell(Proof(found))
        return [*found]

    def _proved(self, runner: ScheduleRunner, played: Played) -> list[Finding]:
        if isinstance(answer := runner.prove(), Undecided):
            advice = f"; to compare the rest, add --races-ignore {','.join(answer.ignore)}"
            raise NotJudged(answer.reason + (advice if answer.ignore else ""))
        if answer.findings and all(solo.operation.id in self._with_fake_redis for solo in played.requests):
            raise NotJudged(
                "its replays do not share their fakeredis, in which a lock might prevent this: "
                + answer.findings[0].sentence
            )
        return [blamed.explained() for blamed in self._blamed(answer, played)]

    def _blamed(self, answer: Judged, played: Played) -> list[Blamed]:
        found = [Blamed(_as_it_counts(finding, played), played) for finding in answer.findings]
        return [blamed for blamed in found if blamed.kind != "lesser" or self._is_strict]


def _as_it_counts(finding: SerialAnomaly, played: Played) -> SerialAnomaly:
    """A request that is held before a read may answer with a newer value than in any serial order. The rows
    are right, and a correct view that reports a counter's latest value does the same, so that is only a
    lesser difference."""
    held = played.executions[0].held
    if finding.family != "response" or held is None:
        return finding
    uses = footprint(held)
    if uses.commits or any(access.changes for access in uses.accesses):
        return finding
    return replace(finding, kind="other", harm=Harm.LESSER)
