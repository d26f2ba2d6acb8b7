"""Judges the errors in the nodes' logs. Each kind is shown once, with its count and the faults at its time.

A failed assertion or a sanitizer's report makes the run invalid, because the program itself says that its
state is wrong. Other errors are notes, unless the user forbids them: a service that loses its database is
expected to log connection errors.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Final, NamedTuple

import msgspec

from stormcellar.checkers.notes import NodeCrashed, Remark
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.escape import brief
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import ERRORS, STOP
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.log_file import lines_of
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.runner.client_exceptions import IO_NAMES, MESSAGE_CHARS_MAX
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.node_logs import LogSizes, logs_of, name_of_log
from stormcellar.harness.hosts.agent.failure_reports import with_place
from stormcellar.harness.one_run.analysis.acceptance import FORMERLY
from stormcellar.harness.one_run.analysis.check_names import name_of_check
from stormcellar.harness.one_run.analysis.log_errors import LoggedError, errors_in
from stormcellar.harness.one_run.analysis.node_paths import NodePaths
from stormcellar.harness.one_run.analysis.signature import PLACE, FailedCheck
from stormcellar.source_paths import short_path

NAME: Final = "node-errors"
ALL: Final = "all"
NOTES_MAX: Final = 5
GROUPS_MAX: Final = 200
"""Further errors without a place count together, because each of their messages may differ."""
BEFORE_FAULTS: Final = "before any fault"
IO_KINDS: Final = (
    "BrokenPipeError",
    "EOFError",
    "ReadError",
    "WriteError",
    "RemoteProtocolError",
    "AdminShutdown",
    "CrashShutdown",
)
CATCH_ALL: Final = re.compile(r"(?:Operational|Interface|DBAPI|Database)Error$")
"""The classes of PEP 249 and of ORMs that stand for a lost connection as well as for a deadlock."""
CONDITIONS: Final = re.compile(r"psycopg2?\.errors\.|asyncpg\.exceptions\.(?!_base)")
"""The modules in which drivers have an exception for each SQLSTATE."""
LOST: Final = re.compile(
    r"(?<!too many )connect|server closed|terminat|consuming input|\bSSL\b|\bEOF\b|gone away|broken pipe"
    r"|could not (?:send|receive)|timeout (?:expired|reading|writing)|timed out|shutting down|starting up"
    r"|recovery mode|loading the dataset",
    re.IGNORECASE,
)
"""How drivers describe a failed connection if there is no SQLSTATE."""
EXHAUSTED: Final = re.compile(r"too ?many ?(?:connections|clients)|connection slots", re.IGNORECASE)
DEADLOCK: Final = re.compile("deadlock", re.IGNORECASE)


def is_of_connection(kind: str, message: str = "", cause: str = "") -> bool:
    """Whether an exception means a failed connection. For a class that may mean anything, the exception that
    it wraps decides, or else its message. SQLite's errors concern a file."""
    if "sqlite3." in f"{kind} {cause}" or EXHAUSTED.search(f"{kind} {cause} {message}"):
        return False
    if CATCH_ALL.search(kind) and CONDITIONS.match(cause) and not CATCH_ALL.search(cause):
        return is_of_connection(cause)
    if CATCH_ALL.search(kind):
        return bool(LOST.search(message)) or (not CATCH_ALL.search(cause) and is_of_connection(cause))
    name = kind.rpartition(".")[2]
    name = name.removesuffix("Error") if CONDITIONS.match(kind) else name
    return name in IO_KINDS or bool(IO_NAMES.search(name))


@dataclass
class Group:
    """The errors of one kind from one line. `when` describes the faults at the time of the `first`."""

    first: LoggedError
    when: str
    count: int = 0
    nodes: dict[str, None] = field(default_factory=dict)
    unmasked: str = field(default="", repr=False)
    """The message of the `first` as it was logged, which is judged but never shown."""
    is_excused: bool = False
    """Whether it has been judged as a crash, or a fault may have asked for it."""

    @property
    def is_of_connection(self) -> bool:
        error = self.first
        return not error.is_assertion and is_of_connection(
            error.kind, self.unmasked or error.message, error.cause
        )

    @property
    def is_deadlock(self) -> bool:
        return not self.first.is_assertion and bool(
            DEADLOCK.search(f"{self.first.cause} {self.first.message}")
        )

    def is_among(self, kinds: Sequence[str]) -> bool:
        """A driver's exception for an SQLSTATE counts too, also if an ORM has wrapped it."""
        names = [self.first.kind, *[self.first.cause] * bool(CONDITIONS.match(self.first.cause))]
        return any(name in kinds or name.rpartition(".")[2] in kinds for name in names)

    def __str__(self) -> str:
        error = self.first
        what = f"the condition {error.kind!r} was false" if _is_condition(error) else error.kind
        what = f"a deadlock, {what}" if self.is_deadlock else what
        what += f": {brief(error.message[:MESSAGE_CHARS_MAX])}" if error.message else ""
        source = f": {error.source[:MESSAGE_CHARS_MAX]}" if error.is_assertion and error.source else ""
        place = f" ({short_path(error.file)}:{error.line}{source})" if error.file else ""
        times = "once" if self.count == 1 else f"{self.count:,} times"
        ended = f", which ended a {error.ended}" if error.ended else ""
        when = self.when and f", {'first ' * (self.count > 1)}{self.when}"
        return f"{what}{place}{ended}, {times} at {', '.join(self.nodes)}{when}"


class NodeErrors(NamedTuple):
    """`verdict` is None if there is nothing to say. `unexplained` describes the errors before any fault that
    `allow_errors` does not name. It is None if there are some, and it names them all."""

    verdict: Verdict | None
    notes: list[str]
    unexplained: Sequence[str] | None = ()
    violations: Sequence[Verdict] = ()
    """One for each forbidden error."""


def node_errors(
    plan: Plan,
    run: RunDir,
    entries: Sequence[FaultEntry],
    masking: Masking | None = None,
    crashes: Sequence[NodeCrashed] = (),
    may_give_up: Collection[str] = (),
) -> NodeErrors:
    """The `crashes` have been judged already. A fault has harmed the nodes that `may_give_up`."""
    masking = masking or Masking(plan.set)
    groups = _groups(plan, run, entries, masking, crashes, may_give_up)
    if not groups:
        return NodeErrors(None, [])
    forbidden = [group for group in groups if _is_forbidden(group, plan)]
    early = [group for group in groups if group.when in ("", BEFORE_FAULTS)]
    usual = [group for group in groups if group not in forbidden and group.is_of_connection and entries]
    others = [group for group in groups if group not in forbidden and group not in usual]
    others.sort(key=lambda group: not group.is_deadlock)
    unexplained = [str(group) for group in early if not group.is_among(plan.allow_errors)]
    causes = None if early and not unexplained else unexplained
    notes = [f"in the nodes' logs: {group}" for group in others[:NOTES_MAX]]
    notes += [f"the other {len(others) - NOTES_MAX} kinds of error are in results.json"] * (
        len(others) > NOTES_MAX
    )
    if usual:
        kinds = ", ".join(dict.fromkeys(group.first.kind for group in usual))
        logged = counted(sum(group.count for group in usual), "connection error")
        notes.append(f"the nodes logged {logged}, which is normal during faults ({kinds})")
    remarks = tuple(
        Remark("deadlock", f"the nodes logged {group}") for group in others[:1] if group.is_deadlock
    )
    details = {
        "errors": list(map(_in_details, groups)),
        "remarks": [remark.text for remark in remarks],
        "uncaught": list(
            dict.fromkeys(
                f"{each.first.kind} ended a {each.first.ended}" for each in groups if each.first.ended
            )
        ),
    }
    if not forbidden:
        count = sum(group.count for group in groups)
        logged = "1 error, which is not" if count == 1 else f"{count:,} errors, none of them"
        summary = f"the nodes logged {logged} forbidden"
        return NodeErrors(Verdict(NAME, Status.VALID, summary, details, notes=remarks), notes, causes)
    summary = "; ".join(map(str, forbidden[:NOTES_MAX]))
    each = [_violation(group, masking.is_database) for group in forbidden]
    details |= {name: each[0].details[name] for name in ("error", PLACE)}
    named = tuple(dict.fromkeys(violation.kinds[0] for violation in each))
    return NodeErrors(
        Verdict(NAME, Status.INVALID, summary, details, kinds=named, notes=remarks), notes, causes, each
    )


def precedes_faults(violation: Verdict) -> bool:
    """Whether it is a logged error that first came before any fault."""
    return violation.checker == NAME and violation.details.get("error", {}).get("when") == BEFORE_FAULTS


def _in_details(group: Group) -> dict[str, object]:
    return {**group.first._asdict(), "count": group.count, "nodes": list(group.nodes), "when": group.when}


def _violation(group: Group, is_database: bool) -> Verdict:
    """The exceptions of a Python service are known by their types."""
    error = group.first
    check = _as_panic(error) if is_database else error.report
    details = {"error": _in_details(group), FORMERLY: {"kind": error.kind}}
    details[PLACE] = msgspec.to_builtins(FailedCheck(error.message or error.kind, PurePath(error.file).name))
    return Verdict(NAME, Status.INVALID, str(group), details, kinds=(name_of_check(check) or error.kind,))


def _as_panic(error: LoggedError) -> str:
    """The panic that an exit would have if this failed check had caused it."""
    if error.kind != "AssertionError":
        return error.report
    said = f"{error.kind}: {error.message}" if error.message else error.kind
    return with_place(said, f"{PurePath(error.file).name}:{error.line}")


def _is_condition(error: LoggedError) -> bool:
    return error.is_assertion and not error.report and error.kind != "AssertionError"


def _is_forbidden(group: Group, plan: Plan) -> bool:
    """A kind that the user names wins over `all`, which does not forbid connection errors."""
    if group.is_among(plan.allow_errors) or group.is_among(plan.forbid_errors):
        return group.is_among(plan.forbid_errors)
    if ALL in plan.allow_errors:
        return False
    is_bug = group.first.is_assertion and not group.is_excused
    return is_bug or (ALL in plan.forbid_errors and not group.is_of_connection)


def _groups(
    plan: Plan,
    run: RunDir,
    entries: Sequence[FaultEntry],
    masking: Masking,
    crashes: Sequence[NodeCrashed],
    may_give_up: Collection[str],
) -> list[Group]:
    """Failed assertions come first, and then the errors that ended a thread or a task."""
    samples = read_lines(run.log_sizes, LogSizes)
    paths = NodePaths(plan.nodes)
    groups: dict[tuple[object, ...], Group] = {}
    for log in logs_of(run):
        name = name_of_log(run, log)
        node = node_of(name, plan)
        has_times = bool(samples) and name in samples[-1].sizes
        end = samples[-1].sizes[name] if has_times and samples[-1].is_end else log.stat().st_size
        judged = {name_of_check(paths.text(crash.panic)) for crash in crashes if crash.node == node} - {""}
        for error in errors_in(lines_of(log), plan.bug_patterns):
            if error.offset >= end or (node is None and not _is_condition(error)):
                continue
            error = error._replace(file=paths.file(error.file), message=paths.text(error.message))
            error = error._replace(report=paths.text(error.report))
            is_excused = error.may_be_refusal and node in may_give_up
            if judged and name_of_check(masking.log_line(_as_panic(error))) in judged:
                is_excused = True
            key = (*_key(error, by_message=len(groups) < GROUPS_MAX), is_excused)
            if key not in groups:
                when = _when(error.offset, name, samples, entries) if has_times else ""
                message, report = masking.log_line(error.message), masking.log_line(error.report)
                masked = error._replace(message=message, report=report)
                groups[key] = Group(masked, when, unmasked=error.message, is_excused=is_excused)
            groups[key].count += 1
            groups[key].nodes[node or "the clients"] = None
    return sorted(groups.values(), key=lambda group: (not group.first.is_assertion, not group.first.ended))


def _key(error: LoggedError, by_message: bool) -> tuple[object, ...]:
    """A driver raises all errors of the database at one line, so the place alone does not tell them apart."""
    is_lost = is_of_connection(error.kind, error.message, error.cause)
    condition = error.cause if CONDITIONS.match(error.cause) else ""
    message = error.message if by_message and not error.file else ""
    if by_message and error.report and error.is_assertion:
        message = name_of_check(error.report)
    return error.kind, error.is_assertion, condition, is_lost, error.file, error.line, message


def node_of(log: str, plan: Plan) -> str | None:
    """The node that a log belongs to. None for the clients' and those of the harness."""
    own = [node for node in plan.nodes if log.startswith((f"{node}.", f"{node}-", f"{node}/"))]
    return max(own, key=len, default=None)


def _when(offset: int, log: str, samples: Sequence[LogSizes], entries: Sequence[FaultEntry]) -> str:
    start_s = max([sample.at_s for sample in samples if sample.sizes.get(log, 0) <= offset], default=-1.0)
    begun = [entry for entry in entries if entry.intended_s <= start_s and not entry.skipped]
    if active := [entry for entry in begun if entry.healed_s is None or entry.healed_s > start_s]:
        return f"during {' and '.join(map(fault_in_words, active))}"
    if begun:
        return f"after {fault_in_words(max(begun, key=lambda entry: entry.healed_s or 0), start_s)}"
    return BEFORE_FAULTS if entries else ""


def fault_in_words(entry: FaultEntry, until_s: float = 0.0) -> str:
    """For example, `the kill of n1 at 2.5 s`, or `the disk fault of n1 at 2.5 s`. If it has struck a step by
    `until_s`, it names that step."""
    if strikes := [strike for strike in entry.strikes if strike.at_s <= until_s]:
        last = strikes[-1]
        if last.failure in ERRORS:
            return f"{ERRORS[last.failure].result} at {last.step} of {last.node} at {last.at_s:.1f} s"
        if last.failure == STOP:
            return f"the SIGTERM for {last.node} {last.moment} at {last.at_s:.1f} s"
        crash = "power failure" if entry.fault == "power-step" else "kill"
        harm = crash if last.held_s is None else "hold"
        return f"the {harm} of {last.node} {last.moment} at {last.at_s:.1f} s"
    return f"{fault_and_nodes(entry)} at {entry.intended_s:.1f} s"


def fault_and_nodes(entry: FaultEntry) -> str:
    """For example, `the kill of n1`."""
    nodes = entry.value.get("nodes") if isinstance(entry.value, dict) else None
    struck = f" of {', '.join(nodes)}" if nodes else ""
    name = entry.fault if entry.fault in ("kill", "pause", "restart", "partition") else f"{entry.fault} fault"
    return f"the {name}{struck}"
