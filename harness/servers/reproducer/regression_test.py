"""A finding as one file, which has all that its repetition needs besides the description."""

from __future__ import annotations

from itertools import count
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import BETWEEN_REPLICAS
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import FINDING, FORMAT, SCHEDULE, check_format
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.signature import Signature
from stormcellar.harness.one_run.server_case import ServerCase, read_rounds
from stormcellar.harness.search.examination import REPEATS
from stormcellar.harness.search.kept_findings import Entry
from stormcellar.harness.servers.findings.earlier import LUCK_MAX, chance_of_luck
from stormcellar.harness.servers.reproducer.baseline import Baseline, baseline_of
from stormcellar.harness.servers.reproducer.location import REGRESSION_TEST
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

DIFFERENCES: Final = ("lost", "gained", "changed", BETWEEN_REPLICAS)
"""The beginnings of the kinds of violation in which two dumps differ."""

Count = Annotated[int, msgspec.Meta(ge=0, le=100)]


class RegressionTest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The case of a finding, with the rate at which it fails. The `rounds` have shown the `cause` again in
    `repeated` of their `repetitions`. `schedule` has the contents of that file. Another failure with that
    cause is only the same one if the `signature` covers it."""

    cause: str
    repetitions: Count = 0
    repeated: Count = 0
    rounds: ServerCase
    schedule: str = ""
    baseline: Baseline = msgspec.field(default_factory=Baseline)
    signature: Signature | None = None

    def __post_init__(self) -> None:
        if self.repeated > self.repetitions:
            raise ValueError("`repeated` is more than `repetitions`")
        if not -len(self.rounds.plans) <= self.rounds.own < len(self.rounds.plans):
            raise ValueError("the plan of its failed round is missing")

    def why_vacuous(self, replay: RunDir) -> str:
        """The reason why a replay that has passed shows nothing, if there is one."""
        checker, _, kind = self.cause.partition(": ")
        needs_data = checker == DUMPS and kind.startswith(DIFFERENCES)
        plan = self.rounds.own_plan
        refusal = self.baseline.new_refusal(replay, bool(plan.schedule), needs_data)
        return refusal or self.baseline.missing_failover(replay, plan)

    @property
    def plays_needed(self) -> int:
        """How often it must pass until luck is an unlikely explanation."""
        entry = Entry(repetitions=self.repetitions, repeated=self.repeated)
        return next(
            plays for plays in count(REPEATS) if chance_of_luck(replace(entry, passed=plays)) < LUCK_MAX
        )


def of_run(run: RunDir) -> RegressionTest:
    """For any run directory, also if it has been moved. Raises `PlanError`."""
    rounds, verdict, beside = read_rounds(run.path), run.read_verdict(), run.path / SCHEDULE
    finding = read_kept(run.path / REGRESSION_TEST)
    cause = finding.cause if finding else str((verdict and verdict.cause) or "")
    has_schedule = rounds.own_plan.schedule and beside.is_file()
    schedule = beside.read_text(encoding="utf-8", errors="replace") if has_schedule else ""
    baseline = baseline_of(run, bool(rounds.own_plan.schedule))
    signature = finding.signature if finding else None
    return RegressionTest(
        cause=cause, rounds=rounds, schedule=schedule, baseline=baseline, signature=signature
    )


def write_kept(path: Path, kept: RegressionTest) -> None:
    """Raises `ArtifactsError`."""
    write_atomically(
        path, msgspec.json.format(msgspec.json.encode({"format": FORMAT, FINDING: kept})) + b"\n"
    )


def read_kept(path: Path) -> RegressionTest | None:
    """None for anything but such a file, which may have any name. Raises `PlanError` if it is damaged."""
    try:
        text = path.read_bytes() if _begins_like_test(path) else b""
        if f'"{FINDING}":'.encode() not in text:
            return None
        recorded = msgspec.json.decode(text, type=dict[str, Any])
        check_format(path, recorded)
        return msgspec.convert(recorded[FINDING], RegressionTest) if FINDING in recorded else None
    except (OSError, msgspec.MsgspecError) as error:
        raise PlanError(f"{path} cannot be read: {error}; copy it from its search again") from None


def _begins_like_test(path: Path) -> bool:
    """Keeps a long history from being read as a whole."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return path.name.endswith(".plan.json") or f'"{FINDING}":'.encode() in file.read(100)
