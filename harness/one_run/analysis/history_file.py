"""Judges a history file for `harness check`."""

from __future__ import annotations

import dataclasses
import os
import shlex
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from stormcellar.checkers.accounting import accounted
from stormcellar.checkers.choice import Choice, choose, others_of, renamed
from stormcellar.checkers.compose import in_context
from stormcellar.checkers.convergence import Convergence
from stormcellar.checkers.endings import with_ending
from stormcellar.checkers.excerpts import Beginning, beginning_of, without_beginning
from stormcellar.checkers.faults import FaultTimeline, with_forgetting
from stormcellar.checkers.formats import Format, LoadedHistory, Origin, load_history, name_of
from stormcellar.checkers.formats.call_fields import Shape
from stormcellar.checkers.hints import (
    LOOSER,
    failed_cas_explains,
    fitting_initial,
    looser_model,
    mixed_kinds,
    nil_reads_explain,
    only_unwritten,
    steps_of_hint,
    weaker_checker,
)
from stormcellar.checkers.history import NEMESIS, HistoryError, Op, PairedHistory, pair
from stormcellar.checkers.limits import ENDED, limited, reason
from stormcellar.checkers.linear import Linearizable, Progress
from stormcellar.checkers.locks import Locks, has_tokens
from stormcellar.checkers.model_names import MODELS
from stormcellar.checkers.models import (
    ILLEGAL,
    CasRegister,
    Counter,
    Etcd,
    EtcdWithOthers,
    FailedCas,
    Model,
    MultiRegister,
    Mutex,
    Value,
    frozen,
    guess_model,
    model_named,
    show,
)
from stormcellar.checkers.models.adapter import takes_both
from stormcellar.checkers.models.revisions import unanswered_revisions
from stormcellar.checkers.operations import naming_all, refuse_others
from stormcellar.checkers.registers import is_register
from stormcellar.checkers.registry import CHECKERS, OF_REGISTERS, OF_SESSIONS, WITHOUT_TIMES
from stormcellar.checkers.remedies import SMALLER
from stormcellar.checkers.stats import MIN_OK, sufficiency
from stormcellar.checkers.transactions.accesses import all_concurrent, begins_as_nil, with_qualified_keys
from stormcellar.checkers.transactions.anomaly import LOST_WRITE
from stormcellar.checkers.transactions.models import MODELS as OF_TRANSACTIONS
from stormcellar.checkers.transactions.models import REAL_TIME, STRICT
from stormcellar.checkers.verdict import Checker, Status, Verdict, deciding, worst
from stormcellar.escape import brief
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.one_run.analysis.limits import Limits, memory_room
from stormcellar.harness.one_run.analysis.own_model import ModelSpec, blamed_on, is_own, model_of
from stormcellar.harness.one_run.analysis.run_checkers import checkers_of_run

LINEARIZABLE: Final = Linearizable.name
SERIALIZABLE: Final = "serializable"
ISOLATION: Final = "isolation"
"""The checker of transactions."""
STREAMS: Final = "streams"
BANKS: Final = ("bank", "bank-overdrafts")
SEARCHED: Final = (str(STRICT), SERIALIZABLE)
"""The models that a search for an order of the transactions can judge, too."""
KEYS_MAX: Final = 100
"""The number of keys that are explained with `FileCheck.every`."""


@dataclass(frozen=True, slots=True)
class FileCheck:
    """The options of a check. Without `model`, `checker`, `form` or `independent` they are detected from the
    content. `model` is a spec for `model_of`, and `initial` the value with which its objects begin. `expect`
    is a consistency model of registers or transactions. `html` and `svg` are the paths of drawings.
    `checker` is one of `CHECKERS`; only linearizability has a model, and only it and the isolation of
    transactions have drawings. `min_ok`: as in `Stats`. `seconds` and `memory_bytes` are limits, after which
    the verdict has what is known; without the latter, `processes` share the free memory. `every`: the
    verdict has a part for each kind of anomaly, or for each key that is not linearizable, and names more
    elements. `fields`: the mapping of `--field`. `total`: the money of a bank. `is_excerpt`: the
    file lacks its beginning, even if it does not show that. Unless it `explains`, a history that is not
    linearizable gets no counterexample and no hints."""

    model: ModelSpec | None = None
    form: Format | None = None
    failed_cas: FailedCas | None = None
    independent: bool | None = None
    html: Path | None = None
    svg: Path | None = None
    checker: str | None = None
    initial: Any = UNSET
    nil_is_unknown: bool = False
    expect: str | None = None
    min_ok: float = MIN_OK
    seconds: float | None = None
    memory_bytes: int | None = None
    processes: int = 1
    every: bool = False
    fields: Mapping[str, str] = field(default_factory=dict)
    total: int | float | None = None
    is_excerpt: bool = False
    explains: bool = True

    @property
    def for_linearizability(self) -> bool:
        """Whether an option is set that other checkers lack."""
        return bool(self._not_for(self.checker))

    def _not_for(self, checker: str | None) -> list[str]:
        """The options that are set, and that this checker does not take."""
        options: dict[str, object] = {
            "--model": self.model,
            "--failed-cas": self.failed_cas,
            "--nil-reads": self.nil_is_unknown,
        }
        if checker != ISOLATION:
            options |= {"--expect": self.expect, "--html": self.html, "--svg": self.svg}
            options["--initial"] = self.initial is not UNSET and checker not in OF_REGISTERS
        return [name for name, value in options.items() if value]

    def _switch_to(self, checker: str) -> str:
        """The change of the command line that selects this checker."""
        replaced = " and ".join(self._not_for(checker))
        return f"--checker {checker} instead of {replaced}" if replaced else f"--checker {checker}"

    @property
    def _model_name(self) -> str | None:
        return self.model if isinstance(self.model, str) else None

    @property
    def _shape(self) -> Shape:
        if self.model is None or not is_own(self.model):
            return "plain"
        return "apart" if takes_both(model_of(self.model)) else "merged"

    def run(self, origin: Origin, progress: Callable[[Progress], None] | None = None) -> Verdict:
        """The verdict, or a worse one if the history shows too little (`sufficiency`). Raises `HistoryError`,
        which names the file, and `ArtifactsError`."""
        file = name_of(origin)
        path = path_of(origin) if isinstance(origin, str) else origin
        limits = Limits(self.seconds, memory_room(self.memory_bytes, self.processes))
        try:
            with limited(limits.over):
                recording = load_history(
                    path,
                    form=self.form,
                    independent=self.independent,
                    room=limits.room,
                    fields=self.fields,
                    shape=self._shape,
                    takes_completions=True,
                )
        except ENDED as ended:
            raise HistoryError(f"{file}: {reason(ended)} before the file was read") from None
        check = dataclasses.replace(self, is_excerpt=True) if recording.begun_earlier else self
        return check._run(file, path, recording, limits, progress)

    def _run(
        self,
        file: str,
        path: Origin,
        recording: LoadedHistory,
        limits: Limits,
        progress: Callable[[Progress], None] | None,
    ) -> Verdict:
        history = PairedHistory(recording.history)
        overruling = None
        beginning = Beginning()
        try:
            with limited(limits.over), blamed_on(self.model), naming_all() if self.every else nullcontext():
                if not is_own(self.model):
                    history = PairedHistory(renamed(history, self._model_name or self.checker))
                choice = self._choice(history, recording)
                if self.is_excerpt:
                    initial = None if self.initial is UNSET else frozen(self.initial)
                    beginning = beginning_of(history, Choice(None) if is_own(self.model) else choice, initial)
                    history = PairedHistory(beginning.before(history))
                verdict = self._judge(choice, history, recording, progress, limits)
                if self.is_excerpt and "valid_with_initial" in verdict.details:
                    check = dataclasses.replace(self, initial=verdict.details["valid_with_initial"])
                    verdict = check._judge(choice, history, recording, progress, limits)
                    verdict = _with_hint(
                        verdict, f"the value before the first line was {show(check.initial)}"
                    )
                if verdict.status is Status.INVALID:
                    limits.known = verdict
                try:
                    overruling = self._overruling(verdict, path, recording, limits)
                except PlanError as error:
                    verdict = _with_hint(verdict, f"the promises of its run were not checked: {error}")
        except HistoryError as error:
            raise HistoryError(f"{file}: {error}") from None
        except ENDED as ended:
            verdict = limits.unfinished(self.checker or LINEARIZABLE, ended)
            limits.ended = reason(ended)
        if verdict.status is Status.INVALID:
            verdict = with_forgetting(verdict, FaultTimeline(history))
        elif verdict.status is Status.UNKNOWN and limits.ended:
            verdict = _with_hint(verdict, limits.remedy)
        verdict = drawn = _with_reading(verdict, recording)
        if self.is_excerpt:
            verdict = beginning.applied_to(verdict, recording.begun_earlier)
            drawn = replace(verdict, status=drawn.status)  # an unproved violation is worth a picture, too
        if self.html or self.svg:
            self._draw(drawn, history, path.name if isinstance(path, Path) else file)
        return _with_reading(overruling, recording) if overruling else verdict

    def _overruling(
        self, verdict: Verdict, path: Origin, recording: LoadedHistory, limits: Limits
    ) -> Verdict | None:
        """The verdict of the checkers that a run would use, if it differs from the one so far, and the user
        has not said how to judge."""
        says_how = self.model or self.checker or self.expect or self.failed_cas or self.nil_is_unknown
        if says_how or self.initial is not UNSET or (verdict.status is Status.UNKNOWN and limits.ended):
            return None
        if not recording.has_times or self.total is not None or self.is_excerpt:
            return None
        history = PairedHistory(recording.history)
        checkers = checkers_of_run(path, history) if isinstance(path, Path) else []
        why = "as in its run, by the plan beside it"
        if not checkers and verdict.checker != Locks.name and has_tokens(history):  # it was drawn as a mutex
            checkers, why = [Locks()], f"--checker {Locks.name}"
        parts = [checker.check(history) for checker in checkers]
        if not parts:
            return None
        status = worst(part.status for part in parts)
        first = next(part for part in deciding(status, parts) if part.status is status)
        first = accounted(in_context(first, history), checkers, history)
        first = _weighed(first, history, recording.form, self.min_ok)
        return None if first.status is verdict.status else replace(first, summary=f"{first.summary} ({why})")

    def _draw(self, verdict: Verdict, history: PairedHistory, title: str) -> None:
        from stormcellar.checkers.linear.draw import html, svg  # few checks draw anything
        from stormcellar.checkers.transactions import draw_svg

        is_isolation = verdict.checker == ISOLATION
        model = model_of(self.model) if self.model and is_own(self.model) else None
        if self.html:
            page = draw_svg.html(verdict, title) if is_isolation else html(verdict, title, history, model)
            write_atomically(self.html, page.encode())
        if self.svg:
            drawn = draw_svg.svg(verdict) if is_isolation else svg(verdict, history, model)
            write_atomically(self.svg, drawn.encode())

    def _choice(self, history: list[Op], recording: LoadedHistory) -> Choice:
        choice = Choice(self._model_name, self.checker) if self.model or self.checker else choose(history)
        if self.total is not None and choice.checker not in BANKS:
            raise HistoryError(
                f"--total is for the checkers {' and '.join(BANKS)}, and this history is judged by "
                f"{choice.checker or LINEARIZABLE}; leave it out"
            )
        if self.is_excerpt and choice.model == Etcd.name and self.model is None:
            return Choice(EtcdWithOthers.name)
        if recording.has_all_clients and choice.model == EtcdWithOthers.name and not self.is_excerpt:
            return Choice(Etcd.name)
        return choice

    def _judge(
        self,
        choice: Choice,
        history: list[Op],
        recording: LoadedHistory,
        progress: Callable[[Progress], None] | None,
        limits: Limits,
    ) -> Verdict:
        form = recording.form
        can_search = (
            recording.has_times and self.expect in (None, LINEARIZABLE, *SEARCHED) and not self.checker
        )
        if choice.checker == ISOLATION and (
            self.nil_is_unknown or (can_search and self.initial is not UNSET)
        ):
            choice = Choice(guess_model(history))
        elif choice.model == MultiRegister.name and not (self.model or self.nil_is_unknown or can_search):
            choice = Choice(None, ISOLATION)
        if choice.checker == Locks.name and self.checker is None and self.for_linearizability:
            choice = Choice(Mutex.name)
        if not recording.has_times and choice.checker not in WITHOUT_TIMES:
            return _weighed(self._without_times(choice, history), history, form, self.min_ok)
        is_lock = choice.model == Mutex.name or choice.checker == Locks.name
        if self.expect in MODELS and choice.checker == Convergence.name:  # registers, with their copies
            verdict = self._expected(self.expect, CasRegister(), history)
        elif choice.checker == ISOLATION:
            try:
                verdict = self._isolation(history, recording.has_times, limits)
            except HistoryError:  # for example, a value was written twice
                if not can_search:
                    raise
                verdict = self._linearizable(
                    model_named(guess_model(history)), history, form, progress, limits
                )
        elif is_lock and _is_ours(history, form) and not self.for_linearizability:
            verdict = _verdict_of(Locks(clients_stop=True), history)
        elif choice.checker is None:
            model = model_of(self.model or str(choice.model))
            verdict = self._linearizable(model, history, form, progress, limits)
            if not is_own(self.model) and "acquire" in model.operations and has_tokens(history):
                verdict = _with_hint(
                    verdict,
                    f"the model ignores fencing tokens; to judge them, use {self._switch_to(Locks.name)}",
                )
        elif unfit := self._not_for(choice.checker):
            raise HistoryError(
                f"this history is judged by {choice.checker}, which does not take these options; leave out "
                + " and ".join(unfit)
            )
        else:
            options = {} if self.initial is UNSET else {"initial": self.initial}
            if choice.checker in OF_SESSIONS:
                options["has_times"] = recording.has_times
            if choice.checker == STREAMS:
                options["records_moves"] = form is not Format.LOG
                options["is_excerpt"] = self.is_excerpt
            if self.total is not None:
                options["total"] = self.total
            checker = CHECKERS[choice.checker](**options)
            others = () if self.checker else others_of(choice, history)
            verdict = in_context(checker.check(history), history)
            if self.checker is None:
                verdict = replace(verdict, summary=f"{verdict.summary} (--checker {choice.checker})")
                for other in others:
                    further = in_context(other.check(history), history)
                    if worst((verdict.status, further.status)) is not verdict.status:
                        verdict = replace(further, summary=f"{further.summary} (--checker {other.name})")
            verdict = accounted(verdict, [checker, *others], history)
        if not self.is_excerpt and verdict.status is not Status.UNKNOWN:
            is_of_model = bool(self.model or self.expect) or choice.model == Counter.name
            verdict = with_ending(verdict, history, choice.checker, is_of_model)
        if _may_mix_kinds(verdict) and (hint := mixed_kinds(history)):
            verdict = _with_hint(verdict, hint)
        return _weighed(verdict, history, form, self.min_ok)

    def _without_times(self, choice: Choice, history: list[Op]) -> Verdict:
        """Judges registers by a model that needs no real time, and refuses everything else."""
        lack = "needs the times at which operations began, and the file has none"
        if choice.checker is not None:
            raise HistoryError(f"the checker {choice.checker} {lack}")
        model = model_of(self.model or str(choice.model))
        if not is_register(model):
            raise HistoryError(f"linearizability {lack}")
        if self.expect not in OF_SESSIONS:
            options = " or ".join(f"--expect {name}" for name in OF_SESSIONS)
            what = (
                f"--expect {self.expect} cannot be checked without times"
                if self.expect
                else f"linearizability {lack}"
            )
            raise HistoryError(f"{what}; choose {options}")
        return self._expected(self.expect, model, history, has_times=False)

    def _isolation(self, history: list[Op], has_times: bool, limits: Limits) -> Verdict:
        """Without `expect` a history must keep the strongest model that it can show."""
        history = with_qualified_keys(history)
        expect = str(STRICT) if self.expect == LINEARIZABLE else self.expect
        if expect is not None and expect not in OF_TRANSACTIONS:
            raise HistoryError(f"--expect {expect} is for registers, and these are transactions")
        if expect is not None and OF_TRANSACTIONS[expect].order == REAL_TIME and not has_times:
            raise HistoryError(f"--expect {expect} needs the times of transactions, and the file has none")
        verdict = limits.check(CHECKERS[ISOLATION](expect, has_times, self.every, self.initial), history)
        if expect is None and verdict.status is Status.VALID:
            strongest = str(STRICT) if has_times else "strong-session-serializable"
            if verdict.details["breaks"]:
                summary = f"{verdict.summary}; expected: {strongest}"
                verdict = replace(verdict, status=Status.INVALID, summary=summary)
            elif strongest not in verdict.details["holds"]:
                summary = f"{verdict.summary}; {strongest} is undecided; {SMALLER}"
                verdict = replace(verdict, status=Status.UNKNOWN, summary=summary)
        if verdict.status is Status.UNKNOWN and limits.ended:
            verdict = self._partly_decided(verdict, history, has_times, limits)
        limits.known = verdict
        if verdict.status is Status.VACUOUS:  # as for other checkers, `_weighed` decides
            verdict = replace(verdict, status=Status.VALID)
        is_unwritten = verdict.status is Status.INVALID and verdict.details["anomaly"] == "unwritten"
        if is_unwritten and self.initial is UNSET:
            verdict = self._with_beginning_of_keys(verdict, history, has_times, limits)
        if is_unwritten and not self.is_excerpt and "valid_with_initial" not in verdict.details:
            verdict = _with_hint(verdict, "if the file is only a part of a history, pass --excerpt")
        if has_times:
            verdict = _with_losses(verdict, CHECKERS["durability"]().check(history))
        return in_context(verdict, history) if verdict.status is Status.INVALID else verdict

    def _with_beginning_of_keys(
        self, verdict: Verdict, history: list[Op], has_times: bool, limits: Limits
    ) -> Verdict:
        """Names the initial value with which the transactions would be valid, if there is one."""
        model = model_named(guess_model(history))
        if has_times and self.expect in (None, LINEARIZABLE, str(STRICT)) and not self.checker:
            return _with_fitting_initial(verdict, None, history, model, Linearizable)
        value = only_unwritten(history, model)
        if value is ILLEGAL:
            return verdict
        with suppress(HistoryError):  # that value is also written
            check = dataclasses.replace(self, initial=value, every=False)
            if check._isolation(history, has_times, dataclasses.replace(limits)).status is Status.VALID:
                return _with_initial(verdict, value, model)
        return verdict

    def _partly_decided(
        self, verdict: Verdict, history: list[Op], has_times: bool, limits: Limits
    ) -> Verdict:
        """An unknown verdict on transactions with what is known. The beginning of a history without times is
        that of its sessions, and reads may show what was written later."""
        strongest = str(STRICT) if has_times else "strong-session-serializable"
        asked = OF_TRANSACTIONS.get(self.expect or strongest, STRICT)
        holds = "".join(f"{name} holds; " for name in verdict.details.get("holds", ()))
        if not has_times:
            return replace(verdict, summary=f"{holds}{asked} is undecided; {limits.ended}")
        verdict = replace(verdict, summary=f"{holds}{asked} is undecided")
        checker = CHECKERS[ISOLATION](str(asked), initial=self.initial)
        return limits.with_beginning(verdict, history, checker, asked.order == REAL_TIME)

    def _linearizable(
        self,
        model: Model,
        history: list[Op],
        form: Format,
        progress: Callable[[Progress], None] | None,
        limits: Limits,
    ) -> Verdict:
        if self.initial is not UNSET:
            model = model.with_initial(self.initial)
        elif isinstance(model, MultiRegister) and begins_as_nil(history):
            model = model.with_initial(None)
        if self.expect in OF_TRANSACTIONS and isinstance(model, MultiRegister):
            if self.expect not in SEARCHED:
                refuse_others(pair(history), (), f"the model {model.name}", sorted(model.operations))
                raise HistoryError(f"--expect {self.expect} needs {self._switch_to(ISOLATION)}")
        elif self.expect in MODELS and self.expect != LINEARIZABLE:
            return self._expected(self.expect, model, history)
        elif self.expect in OF_TRANSACTIONS:
            raise HistoryError(f"--expect {self.expect} is for transactions, and this is a {model.name}")
        failed_cas = self.failed_cas or form.failed_cas
        check = partial(
            Linearizable,
            failed_cas=failed_cas,
            nil_is_unknown=self.nil_is_unknown,
            is_excerpt=self.is_excerpt,
        )
        checker = check(model, witness=bool(self.html or self.svg), progress=progress)
        checker.explains = self.explains or self.is_excerpt  # whose verdict depends on the hints
        verdict = limits.check(checker, history)
        if verdict.status is Status.UNKNOWN and limits.ended:
            verdict = limits.with_beginning(verdict, history, check(model), self.expect != SERIALIZABLE)
        if verdict.status is not Status.INVALID:
            return verdict
        if self.expect == SERIALIZABLE:
            unordered = check(model).check(all_concurrent(history))
            if unordered.status is Status.INVALID:
                return verdict
            return replace(unordered, summary=f"{unordered.summary}, if real time is ignored")
        limits.known = verdict
        if not checker.explains:
            return verdict
        if self.every:
            violations = islice(check(model).each_violation(history), KEYS_MAX)
            verdict = limits.known = replace(verdict, parts=tuple(violations))
        if isinstance(model, MultiRegister):
            unordered = check(model, steps=steps_of_hint(history)).check(all_concurrent(history))
            if unordered.status is Status.VALID:
                hint = f"valid with --expect {SERIALIZABLE}, which ignores real time"
                return _with_hint(verdict, hint, valid_with_expect=SERIALIZABLE)
        if looser := looser_model(history, model, check):
            return _with_hint(verdict, looser, valid_with_model=LOOSER[model.name][0])
        if failed_cas != "ignore" and failed_cas_explains(history, verdict, model, check):
            hint = "valid if a failed cas shows nothing: --failed-cas ignore"
            return _with_hint(verdict, hint, valid_with_failed_cas="ignore")
        if weaker := weaker_checker(history, model):
            return _with_hint(verdict, f"valid with {self._switch_to(weaker)}", valid_with_checker=weaker)
        if not self.nil_is_unknown and nil_reads_explain(history, verdict, model, check):
            hint = "valid if a read of nil says nothing, as in Knossos: --nil-reads unknown"
            return _with_hint(verdict, hint, valid_with_nil_reads="unknown")
        if self.initial is not UNSET:
            return verdict
        return _with_fitting_initial(verdict, verdict.details["key"], history, model, check)

    def _expected(self, expect: str, model: Model, history: list[Op], has_times: bool = True) -> Verdict:
        if not is_register(model):
            raise HistoryError(f"--expect {expect} is for registers, and this is a {model.name}")
        if self.failed_cas or self.html or self.svg or self.nil_is_unknown:
            raise HistoryError(
                f"--failed-cas, --nil-reads, --html and --svg do not go with --expect {expect}"
            )
        from stormcellar.checkers.promises import Promises  # slow import, for this case only

        initial = None if self.initial is UNSET else self.initial
        if not has_times:
            return _verdict_of(CHECKERS[expect](initial=initial, has_times=False), history)
        return _verdict_of(Promises(expect=expect, initial=initial), history)


def _verdict_of(checker: Checker, history: list[Op]) -> Verdict:
    return accounted(in_context(checker.check(history), history), [checker], history)


def _with_reading(verdict: Verdict, recording: LoadedHistory) -> Verdict:
    """The verdict with what a reader of the file may not expect."""
    if recording.independent is not None:
        hint = "values are read as [key value]; --no-independent prevents that"
        verdict = _with_hint(verdict, hint, independent=recording.independent)
    if by := recording.sorted_by:
        hint = f"the lines were not in order, so the events were sorted by {by}"
        verdict = _with_hint(verdict, hint, sorted_by=by)
    if count := recording.skipped:
        verdict = _with_hint(verdict, f"skipped objects that are not operations: {count:,}", skipped=count)
    if names := recording.unused:
        hint = f"fields that were not read: {brief(', '.join(names))} (--field NAME=ROLE maps or ignores one)"
        verdict = _with_hint(verdict, hint, unused_fields=list(names))
    for remark in recording.remarks:
        verdict = _with_hint(verdict, remark)
    return verdict


def _with_losses(verdict: Verdict, durability: Verdict) -> Verdict:
    """Lost writes are a violation of every model, and explain others, so they come first."""
    if durability.status is not Status.INVALID:
        return verdict
    anomalies = {LOST_WRITE: len(durability.details["lost"]), **verdict.details.get("anomalies", {})}
    details = verdict.details | durability.details | {"anomalies": anomalies}
    summary = f"{durability.summary}; {verdict.summary}"
    return replace(verdict, status=Status.INVALID, summary=summary, details=details)


def _with_fitting_initial(
    verdict: Verdict,
    key: str | None,
    history: list[Op],
    model: Model,
    make: Callable[..., Linearizable],
) -> Verdict:
    """Names the initial value with which the history would be valid, if there is one."""
    value = fitting_initial(history, key, model, make)
    return verdict if value is ILLEGAL else _with_initial(verdict, value, model)


def _with_initial(verdict: Verdict, value: Value, model: Model) -> Verdict:
    word = as_option(value)
    option = f"--initial={word}" if word.lstrip("'").startswith("-") else f"--initial {word}"
    hint = f"valid if the {model.name} begins as {show(value)}: {option}"
    return _with_hint(verdict, hint, valid_with_initial=value)


def _may_mix_kinds(verdict: Verdict) -> bool:
    """Whether a value that was read as another kind may explain the verdict. To transactions it would be a
    value that nobody wrote."""
    is_isolation = verdict.checker == ISOLATION
    return verdict.status is Status.INVALID and (
        not is_isolation or "unwritten" in verdict.details["anomalies"]
    )


def path_of(file: str) -> Path:
    """`latest` is the newest run of `harness` or, if there is none, of Jepsen."""
    if os.path.exists(file):
        return Path(file)
    from stormcellar.harness.core.records.run_dir import LATEST, ROOT  # slow import

    runs = [root / LATEST for root in (ROOT, Path("store"))]
    found = [run for run in runs if run.exists()] if file == LATEST else []
    return found[0] if found else Path(file)


def initial_value(text: str) -> Any:
    """The value of --initial: JSON, or else the text itself."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return text


def as_option(value: Value) -> str:
    """The argument of --initial for `value`, as a word of a shell."""
    if isinstance(value, str) and initial_value(value) == value:
        return shlex.quote(value)
    return shlex.quote(msgspec.json.encode(value, enc_hook=lambda truth: truth.value).decode())


def _with_hint(verdict: Verdict, hint: str, **details: Any) -> Verdict:
    if explanation := verdict.details.get("explanation"):
        details["explanation"] = [*explanation, hint]
    return replace(verdict, summary=f"{verdict.summary}; {hint}", details=verdict.details | details)


def _is_ours(history: list[Op], form: Format) -> bool:
    """Only `harness` records nodes in JSON."""
    return form is Format.JSONL and any(op.node is not None for op in history)


def _weighed(verdict: Verdict, history: list[Op], form: Format, min_ok: float) -> Verdict:
    """The verdict, or a worse one if the history shows too little."""
    history = without_beginning(history)
    status, why = sufficiency(history, not _is_ours(history, form), min_ok)
    if status is Status.VACUOUS and verdict.details.get("model") == Etcd.name:
        seen = {"txn": unanswered_revisions(op for op in history if op.process != NEMESIS)}
        status, why = sufficiency(history, not _is_ours(history, form), min_ok, seen)
    if status is Status.VACUOUS and any(name.startswith("valid_with_") for name in verdict.details):
        return _with_hint(verdict, f"but the history is then vacuous, because {why}")
    if status is Status.VALID or worst((status, verdict.status)) is not status:
        return verdict
    return replace(verdict, status=status, summary=f"{why}; {verdict.checker}: {verdict.summary}")
