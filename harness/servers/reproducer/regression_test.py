"""A finding as one file, which has all that its repetition needs besides the description."""

from __future__ import annotations

from itertools import count
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import FINDING, FORMAT, SCHEDULE, check_format
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.server_case import ServerCase, read_rounds
from stormcellar.harness.search.examination import REPEATS
from stormcellar.harness.search.kept_findings import Entry
from stormcellar.harness.servers.findings.earlier import LUCK_MAX, chance_of_luck
from stormcellar.harness.servers.reproducer.location import REGRESSION_TEST
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

Count = Annotated[int, msgspec.Meta(ge=0, le=100)]


class RegressionTest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The case of a finding, with the rate at which it fails. The `rounds` have shown the `cause` again in
    `repeated` of their `repetitions`. `schedule` has the contents of that file."""

    cause: str
    repetitions: Count = 0
    repeated: Count = 0
    rounds: ServerCase
    schedule: str = ""

    def __post_init__(self) -> None:
        if self.repeated > self.repetitions:
            raise ValueError("`repeated` is more than `repetitions`")
        if not -len(self.rounds.plans) <= self.rounds.own < len(self.rounds.plans):
            raise ValueError("the plan of its failed round is missing")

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
    return RegressionTest(cause=cause, rounds=rounds, schedule=schedule)


def write_kept(path: Path, kept: RegressionTest) -> None:
    """Raises `ArtifactsError`."""
    write_atomically(
        path, msgspec.json.format(msgspec.json.encode({"format": FORMAT, FINDING: kept})) + b"\n"
    )


def read_kept(path: Path) -> RegressionTest | None:
    """None for anything but such a file. Raises `PlanError` if it is damaged."""
    try:
        text = path.read_bytes() if path.name.endswith(".plan.json") and path.is_file() else b""
        if f'"{FINDING}":'.encode() not in text:
            return None
        recorded = msgspec.json.decode(text, type=dict[str, Any])
        check_format(path, recorded)
        return msgspec.convert(recorded[FINDING], RegressionTest) if FINDING in recorded else None
    except (OSError, msgspec.MsgspecError) as error:
        raise PlanError(f"{path} cannot be read: {error}; copy it from its search again") from None
