"""Plans that people write: TOML with the options of `harness run` as fields; also those of earlier runs.

workload = "set"
faults = ["partition", "kill:majority"]
time-limit = "2m"
"""

from __future__ import annotations

import argparse
import json
import re
import tomllib
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.checkers.formats.source import opened
from stormcellar.errors import InvalidInput
from stormcellar.harness.core.plan.plan import SETTINGS, Plan, PlanError
from stormcellar.harness.core.plan.settings import flag

FIELDS: Final = {flag(name).removeprefix("--"): name for name in SETTINGS}
RECORDED: Final = frozenset(
    {
        "format",
        "argv",
        "versions",
        "demo",
        "promises",
        "transactions",
        "operations",
        "defaults",
        "may_lose",
        "every_node_serves",
        "has_failover",
        "interleaved_shards",
        "expected_exits",
        "bug_patterns",
        "may_differ",
        "unpromised",
        "own_faults",
        "offers",
        "prepared_for",
        "objects",
        "test",
        "call",
    }
)
"""Fields of `plan.json` that are no settings."""
FORMAT: Final = 15
"""The format of run directories and of the folders of searches, which is written into their plans. Format 1
has no number. Format 2 added `max_skew_s` to plans, `incidents` to events, and `evidence` to the runs of a
search. Format 3 added `steps.jsonl`, the turns of a script to schedules, and shared choices to the operations
of a scenario. Format 4 added typed notes to results, verdicts and evidence. Format 5 added commits, cookies
and logs to the facts of a journey's try, and the note `NotCompared`. It also added a journey's writes to its
survey, and stalls and the causes of crashes to the facts. Format 6 added fencing tokens and long leases to
the facts. Format 7 added `quiet_time_s`, `availability` and `expected_exits` to plans, the note
`NodeCrashed`, the supervisor's operations to histories, `servers.json` and `servers.jsonl` to runs,
`journal.jsonl` to searches, and the wait after a crash to the facts. Format 8 added `by_kind` to the details
of verdicts, `violations` and `ignores_clock` to the runs of a search, `unpromised`, `situation`, `round`
and `behaviours` to plans, `rounds.json` to failed rounds, and the rounds of each run to
`journal.jsonl`. Format 9 added `bug_patterns` to plans, `matches` and `is_defect` to `NodeCrashed`, the note
`ServedBefore`, the nodes' share to `processors.jsonl`, and doubts and resumptions to `journal.jsonl`. It also
added `bug_patterns`, `may_differ`, `namespaces` and `writers` to plans, the runs of commands, the sweep,
deletions and the moves of rounds to `journal.jsonl`, `strikes` to `rounds.json`, and the note `EarlierFault`.
For the folders of findings, it added `prepared_for` to plans, the nodes' places to `servers.json`,
`sweep.jsonl`, `data/` and `finding.plan.json`.

Since format 10, the results in `journal.jsonl` have typed `failures`, and the details of a verdict may have a
`claim`. A finding of the sweep has all its events in its history, and has `results.json` in place of
`sweep.jsonl` and `sides.json`. Plans have `value_size` and `preload_keys`, and runs `stored_data.jsonl`.

Format 11 added `fixed_timing`, `failover_limit_s` and `has_failover` to plans, the nodes' health to
`servers.jsonl`, and the milestones of each round to `journal.jsonl`. It also added the notes `RefusedToStart`
and `FatalSignal`, `function` to `NodeCrashed`, signatures to `journal.jsonl` and `finding.plan.json`, and
`nodes` to the entries of `may_differ`.

Format 12 added `briefly` to situations and to the values of injections, and `interim`, `reader` and `direct`
as values of an event's `final`. It also added the note `WaitExpired`, `is_replay` to results, `servers.jsonl`
to simulated runs, and the recorded `failovers` to `finding.plan.json`.

Format 13 added `drill.json` to runs, `incidents` and `drill` to results, `outage_limit_s` to plans, and
`is_forced` to failovers. It also added `units` to plans, `restarting` to the evidence of faults, and
`roams` to events. The logs of containers begin with the run.

Format 14 added `rounds/` to long runs, `rounds` to results, `round_time_s` and `one_history` to plans, and
`turns` to the evidence of faults.

Format 15 added the notes `Departure` and `Aftermath`, `stranded` to the evidence of faults and to the
injections of a row, `needs_operator` to rows, and `departures` to the incidents of a drill. If a drill has
stopped a former leader again, its `Departure` has a `successor`, and is in the aftermath's `taken_back`. A
`WaitExpired` may be for `wholeness`."""
FINDING: Final = "finding"
"""The field by which the regression test of a finding is known."""
SCHEDULE: Final = "schedule.jsonl"
"""The operations and faults of a shrunk run, in its directory."""


class PlanFile(NamedTuple):
    """`settings` are values by the field of `Plan`."""

    path: str
    settings: dict[str, Any]
    is_test: bool = False
    """Whether it is the plan of a run that needs objects of a program."""

    def blamed(self, error: PlanError, options: Collection[str]) -> PlanError:
        """The same error, with the file's name if it is about a field that no option replaces."""
        option = re.match(r"--([a-z-]+)", str(error))
        name = FIELDS.get(option[1]) if option else None
        if name not in self.settings or name in options:
            return error
        return PlanError(f"{self.path}: {str(error).removeprefix('--')}")


def read_plan_file(path: str) -> PlanFile:
    """`path`: TOML or JSON, or the directory of a run. Raises `PlanError`, or `HistoryError` for a file that
    cannot be read."""
    file = Path(path)
    try:
        with opened(file / "plan.json" if file.is_dir() else file) as source:
            text = source.file.read().decode()
        found = json.loads(text) if source.head.lstrip().startswith("{") else tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise PlanError(f"{path} is not a plan in TOML, nor the plan.json of a run: {error}") from None
    if not found:
        raise PlanError(
            f"{path} is empty: a plan has at least one setting; leave out --plan for the defaults"
        )
    check_format(path, found)
    if found.get("demo"):
        demo = str(found["demo"]).partition("/")[0]
        raise PlanError(f"{path} is part of a demo, which is repeated by: harness demo {demo}")
    if FINDING in found:
        raise PlanError(f"{path} is a finding, which is repeated by: harness replay {path}")
    settings = read_settings(path, {field: found[field] for field in found if field not in RECORDED})
    if "versions" in found:  # the run of a release without this setting had the large jumps
        settings.setdefault("max_skew_s", Plan().max_skew_s)
    if found.get("prepared_for"):
        settings["prepared_for"] = _read(path, "prepared_for", "faults", found["prepared_for"])
    beside = (file if file.is_dir() else file.parent) / SCHEDULE
    if "versions" in found and Path(settings.get("schedule", "")).name == SCHEDULE and beside.is_file():
        settings["schedule"] = str(beside)  # the directory of a shrunk run may have been moved
    return PlanFile(path, settings, bool(found.get("objects")))


def is_our_plan(path: Path) -> bool:
    """Other tools, such as Terraform, write files of this name, too. A plan that we have recorded is a test
    even if it is damaged, and so is a file that has nothing but our settings."""
    try:
        return b'"time_limit_s"' in path.read_bytes() or bool(read_plan_file(str(path)).settings)
    except (OSError, InvalidInput):
        return False


def check_format(path: object, recorded: Mapping[str, Any]) -> None:
    """Raises `PlanError` for a file of a later release, which this one might misread."""
    if (number := recorded.get("format", 1)) not in range(1, FORMAT + 1):
        raise PlanError(
            f"{path} has format {number!r}, and this release reads 1 to {FORMAT}: upgrade Stormcellar"
        )


def read_settings(path: str, fields: Mapping[str, object]) -> dict[str, Any]:
    """The values by the field of `Plan`. `path` names their place in errors. Raises `PlanError`."""
    settings: dict[str, Any] = {}
    for field, value in fields.items():
        name = FIELDS.get(field.replace("_", "-").removesuffix("-s"))
        if name is None:
            raise PlanError(f"{path} has an unknown field {field!r}; allowed: {', '.join(FIELDS)}")
        settings[name] = _read(path, field, name, value)
    return settings


def _read(path: str, field: str, name: str, value: object) -> Any:
    """A text or a number is parsed like the option's argument on the command line."""
    setting, kind = SETTINGS[name], type(getattr(Plan(), name))
    if kind is bool:
        if isinstance(value, bool):
            return value
    elif name in ("set", "world") and isinstance(value, dict):
        return tuple([f"{key}={value_text(setting)}" for key, setting in value.items()])
    elif (kind is tuple or setting.separator) and isinstance(value, list | tuple):
        if all(isinstance(item, str) for item in value):
            return setting.separator.join(value) if setting.separator else tuple(value)
    elif isinstance(value, str) or (kind is not str and type(value) in (int, float)):
        try:
            return setting.parse(str(value))
        except (argparse.ArgumentTypeError, ValueError):
            pass
        except PlanError as error:  # it names the option
            raise PlanError(f"{path}: {str(error).removeprefix('--')}") from None
    allowed = {bool: "true or false", str: "a text"}.get(kind) or setting.allowed
    allowed = allowed or f"a list of texts, or what {flag(name)} takes on the command line"
    raise PlanError(f"{path}: {field} is {json.dumps(value, default=str)}; allowed: {allowed}")


def value_text(value: object) -> str:
    """As after `--set NAME=`."""
    return str(value).lower() if isinstance(value, bool) else str(value)
