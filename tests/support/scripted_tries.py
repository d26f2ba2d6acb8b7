"""Stand-ins for the cluster and for the confirmation of failures, so that a search runs in milliseconds."""

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interleaving.naming import Names
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.trial import FAILURES, Trial
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.statements.recording import Recording
from tests.support.steps import step

SECOND = 1_000_000_000


def trial(status="valid", name="rule", notes=(), operations=1, **checked):
    cause = Cause("rules", (name,)) if status in FAILURES else None
    evidence = Evidence(notes=tuple(notes), **checked)
    return Trial(1, status, str(cause or ""), name, operations, "", "", reason=cause, evidence=evidence)


class ScriptedTries(Tries):
    """`judge` gets each case and whether its start was fresh, and returns the `Trial`. `statements` gets a
    case and one of its operations, and returns what that sends."""

    def __init__(self, judge=lambda case, is_fresh: trial(), statements=lambda case, op: ()):
        super().__init__(NAMES_ONLY)
        self.cases = []
        self._judge, self._statements, self._has_kept = judge, statements, True

    def play_afresh(self, case):
        self.close()
        return self.play(case)

    def play(self, case):
        before = tuple(self._played) if self.restores else ()
        if not before:
            self.starts += 1
        self._played.append(case)
        self.cases.append(case)
        history, steps, names = [], [], Names()
        for op in case.operations:
            position, now = len(history), (len(history) + 1) * 10 * SECOND
            history.append(replace(op, type="invoke", index=position, time=now))
            history.append(replace(op, type="ok", index=position + 1, time=now + 1000))
            names.operations[position] = op.index
            for at, text in enumerate(() if op.process == NEMESIS else self._statements(case, op), now):
                steps.append(step(text, operation=position, sent_ns=at, answered_ns=at))
                names.request(steps[-1])
        return Tried(case, self._judge(case, not before), history, Recording(steps), names, (), before)


class ScriptedExaminer:
    """Confirms each suspect that `repeats`, and lists what it was asked to do."""

    def __init__(self, repeats=lambda suspect: True):
        self.announced, self.shrunk, self.repeated, self.shared = [], [], [], []
        self._repeats = repeats

    def announce(self, suspect):
        self.announced.append(suspect.trial.summary)

    def shrink(self, suspect, tries):
        self.shrunk.append(suspect.trial.summary)

    def confirm(self, suspect, shared):
        self.shared.append(shared)
        self.repeated.append(suspect.trial.summary)
        return suspect.trial.summary if self._repeats(suspect) else None
