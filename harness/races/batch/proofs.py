"""Asks the judge about a try: first for a guess, and for a proof only if the search's loop wants one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from weakref import WeakSet

from stormcellar.checkers.serial.findings import Judged, Undecided
from stormcellar.harness.races.diagnosis import sent_twice
from stormcellar.harness.races.diagnosis.causes import Attribution, diagnose
from stormcellar.harness.races.diagnosis.masking import without_secrets
from stormcellar.harness.races.model.results import Finding, Message, PairResult, Proof, Symptom, Underway
from stormcellar.harness.races.servers.private_redis import NOT_INSTALLED
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.harness.races.setups.schedules import ScheduleRunner


class NotJudged(Exception):
    """A try says nothing, for the reason in the text."""


class TooLarge(NotJudged):
    """The error for a try that has written too much to be compared, as the other tries of its pair would."""


class Prover:
    """Asks the judge about each try. `tell` passes a message to the loop, and returns whether that asks for a
    proof."""

    def __init__(
        self, tell: Callable[[Message], bool], is_strict: bool, names_timestamps: bool = False
    ) -> None:
        self._tell = tell
        self._is_strict, self._names_timestamps = is_strict, names_timestamps
        self._sent_twice = WeakSet[ScheduleRunner]()

    def symptoms(
        self,
        runner: ScheduleRunner,
        played: PlayedTry,
        result: PairResult,
        id: str,
        counts: Callable[[Symptom], bool] = lambda symptom: True,
    ) -> list[Symptom]:
        """What is wrong with the runner's last try, which has this `id`, as far as it `counts`. Each symptom
        is a `Finding` if it was proved. Raises `NotJudged`.

        A proof takes some twenty serial plays, so the judge first answers as if they all equalled the first
        one. That guess misses nothing. A possible race stays `unsettled` in the `result` until its proof
        is complete, so the command cannot pass if that breaks off."""
        if isinstance(answer := runner.guess(), Judged):
            symptoms = [each.symptom for each in self._diagnosed(answer, played) if counts(each.symptom)]
            result.uncompared.update(answer.uncompared)
            if not any(map(self._tell, symptoms)):
                result.unsettled.pop(id, None)
                result.lesser.update(_lesser(answer, played))
                return symptoms
            may_be_race = any(symptom.kind == "race" for symptom in symptoms)
        elif answer.is_too_large:
            raise _not_judged(answer)
        else:
            may_be_race = played.facts.crash is None and not played.has_helper
        if may_be_race or self._is_strict:
            result.unsettled[id] = played.requests[0].operation.route
            self._tell(Underway(result.digest, result.unsettled))
        found: list[Finding] = []
        try:
            found = list(filter(counts, self._proved(runner, played, result)))
        finally:
            self._tell(Proof(found))
        result.unsettled.pop(id, None)
        return [*found]

    def without_overlap(
        self, runner: ScheduleRunner, played: PlayedTry, known: list[Symptom]
    ) -> list[Symptom]:
        """The server error of a request that is merely sent twice, if this try with its `known` symptoms is
        the runner's first to suggest one. The try cannot be judged any more afterwards."""
        if runner in self._sent_twice or not sent_twice.may_fail_twice(played, known):
            return []
        self._sent_twice.add(runner)
        in_turn = runner.one_after_another()
        if (found := sent_twice.finding_of(in_turn)) is None:
            return []
        found = without_secrets(found, in_turn)
        if not self._tell(found.symptom):
            return [found.symptom]
        self._tell(Proof([found]))
        return [found]

    def _proved(self, runner: ScheduleRunner, played: PlayedTry, result: PairResult) -> list[Finding]:
        if isinstance(answer := runner.prove(), Undecided):
            raise _not_judged(answer)
        result.uncompared.update(answer.uncompared)
        result.lesser.update(_lesser(answer, played))
        found = [without_secrets(each.explained(), played) for each in self._diagnosed(answer, played)]
        races = [finding for finding in found if finding.kind == "race"]
        if races and not any(solo.shares_keys for solo in played.requests):
            raise NotJudged(
                f"a lock in its fakeredis might prevent a race ({races[0].difference}); {NOT_INSTALLED}"
            )
        return found

    def _diagnosed(self, answer: Judged, played: PlayedTry) -> list[Attribution]:
        anomalies = [each for each in answer.findings if each.kind != "other" or self._is_strict]
        whole = [diagnose(each, played, answer.wrong_values, answer.surpluses) for each in anomalies]
        whole = [replace(each, names_timestamps=self._names_timestamps) for each in whole]
        return [part for each in whole for part in each.parts()]


def _lesser(answer: Judged, played: PlayedTry) -> list[str]:
    """The sentences for the lesser differences of an overlap."""
    return [] if played.facts.crash else [each.sentence for each in answer.findings if each.kind == "other"]


def _not_judged(answer: Undecided) -> NotJudged:
    advice = f"; to compare the rest, add --races-ignore {','.join(answer.ignore)}" if answer.ignore else ""
    return (TooLarge if answer.is_too_large else NotJudged)(answer.reason + advice)
