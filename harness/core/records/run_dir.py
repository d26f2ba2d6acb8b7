"""The run directory, which `harness analyze` reads again.

    runs/<workload>/<time>/  plan.json          the plan (core/plan/plan.py)
                             drill.json         the incidents, if it is a drill (core/records/drill.py)
                             history.jsonl      operations and faults (core/runner/recorder.py)
                             quiet.jsonl        operations of the quiet phase (core/runner/quiet_phase.py)
                             logs.jsonl         sizes of the logs over time (core/runner/node_logs.py)
                             faults.json        the fault ledger (core/interfaces/fault_ledger.py)
                             results.json       the verdict tree, as `harness run --json` prints it
                             report.html        the report, with plots beside it (*.svg)
                             nodes.jsonl        samples of the nodes' status (core/runner/node_status.py)
                             servers.json       how real servers were started (core/records/servers.py)
                             servers.jsonl      samples of their leaders and logs
                             steps.jsonl        simulated programs' requests (statements/recording.py)
                             traces.jsonl       traces of the operations, with --traces (statements/traces/)
                             stalls.jsonl       stalls of the harness, if any (core/runner/stalls.py)
                             processors.jsonl   shortages of processor time (core/runner/processors.py)
                             unused.jsonl       the databases that the application never queried, if any
                             nodes/             logs and data of the nodes
                             lab/               the log and the consoles of virtual machines made for the run
    runs/latest              a symbolic link to the newest run

A part of a demo has runs/demo-<name>/<part>/<time>/, a test of the pytest plugin runs/pytest/<test>/<time>/.
Files that are not appended to are replaced atomically. Only its owner can enter a run directory.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from stormcellar.checkers.notes import RunNote
from stormcellar.checkers.verdict import Verdict
from stormcellar.errors import InvalidInput
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan, without_secrets
from stormcellar.harness.core.records import old_results, recorded_plan
from stormcellar.harness.core.records.atomic_write import ArtifactsError as ArtifactsError
from stormcellar.harness.core.records.atomic_write import sync_directory, write_atomically

ROOT: Final = Path("runs")
LATEST: Final = "latest"
T = TypeVar("T")


class NoSuchRun(ArtifactsError, InvalidInput):
    """The path is not a run directory."""


class _Judged(msgspec.Struct):
    verdict: Verdict


class _Noted(msgspec.Struct):
    failures: list[str] = []
    typed_notes: list[RunNote] | None = None


class RunDir:
    """The paths in a run directory. The `write_` methods raise `ArtifactsError`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.plan = path / "plan.json"
        self.drill = path / "drill.json"
        self.history = path / "history.jsonl"
        self.quiet = path / "quiet.jsonl"
        self.log_sizes = path / "logs.jsonl"
        self.faults = path / "faults.json"
        self.steps = path / "steps.jsonl"
        self.messages = path / "messages.jsonl"
        self.traces = path / "traces.jsonl"
        self.results = path / "results.json"
        self.report = path / "report.html"
        self.status_samples = path / "nodes.jsonl"
        stalls_before = path / "stood_still.jsonl"  # the name in runs of earlier releases
        self.stalls = stalls_before if stalls_before.exists() else path / "stalls.jsonl"
        self.shortages = path / "processors.jsonl"
        self.unused = path / "unused.jsonl"
        self.stored_data = path / "stored_data.jsonl"
        self.servers = path / "servers.json"
        self.server_samples = path / "servers.jsonl"
        self.nodes = path / "nodes"
        self.replay_with: Callable[[str], tuple[str, ...]] | None = None
        """As in `Caller`."""

    def write_plan(self, plan: Plan) -> None:
        """Masks the passwords of somebody's running servers, so you have to pass them again for a replay."""
        is_of_others = bool(plan.units) or plan.cluster == KUBERNETES or plan.project == "running"
        recorded_plan.save(without_secrets(plan) if is_of_others else plan, self.plan)

    def replay_argv(self, plan: Plan) -> tuple[str, ...]:
        """The command that repeats this run of a test, for a run that the test's seed alone does not give."""
        path = os.path.relpath(self.path) if self.path.is_relative_to(Path.cwd()) else str(self.path)
        if self.replay_with is not None:
            return self.replay_with(path)
        return ("harness", "replay", path) if plan.test else ()

    def write_faults(self, entries: Sequence[Any]) -> None:
        write_atomically(self.faults, _pretty(list(entries)))

    def write_results(self, results: dict[str, Any]) -> None:
        write_atomically(self.results, _pretty(results))

    def read_plan(self) -> Plan:
        """Raises `PlanError`."""
        return recorded_plan.load(self.plan)

    def read_results(self, kind: type[T]) -> T | None:
        """Those of the results that `kind` has fields for. None if there are no valid ones, as the run was
        killed."""
        try:
            return msgspec.json.decode(self.results.read_bytes(), type=kind)
        except (OSError, ValueError, RecursionError):
            return None

    def read_verdict(self) -> Verdict | None:
        """None as for `read_results`."""
        found = self.read_results(_Judged)
        return None if found is None else found.verdict

    def read_notes(self) -> list[RunNote]:
        """The typed notes of the run itself, without those of its verdict."""
        found, verdict = self.read_results(_Noted), self.read_verdict()
        if found is None or verdict is None:
            return []
        if found.typed_notes is None:
            return old_results.notes_in(found.failures)
        return [note for note in found.typed_notes if note not in verdict.all_notes]


def append_lines(path: Path, *values: object) -> None:
    """Appends lines of JSON at once, for the case that the run is killed later. An error is ignored, so that
    the run goes on."""
    encode = msgspec.json.Encoder(order="deterministic").encode
    with suppress(OSError), path.open("ab") as file:
        file.write(b"".join([encode(value) + b"\n" for value in values]))


def read_lines(path: Path, kind: type[T]) -> list[T]:
    """The whole lines of a file of JSON lines, as a killed run may have left half of one; none without the
    file."""
    decode = msgspec.json.Decoder(kind).decode
    found: list[T] = []
    with suppress(OSError):
        for line in path.read_bytes().splitlines():
            with suppress(msgspec.DecodeError):
                found.append(decode(line))
    return found


def is_in_run_dir(path: str) -> bool:
    """Whether one of its folders has a name that `create_run_dir` gives, such as `20261230T045640.317Z`."""
    return re.search(r"/\d{8}T\d{6}\.\d{3}Z(-\d+)?/", path) is not None


def make_private_folder(path: Path) -> None:
    """Makes a folder that other users cannot enter, because plans and logs may contain secrets. Under sudo,
    the user who called that can enter it too, so that they can open the report. Raises OSError."""
    path.mkdir(mode=0o700)
    caller = os.environ.get("SUDO_UID", "")
    if caller.isdecimal() and os.geteuid() == 0:
        with suppress(OSError):  # a shared folder of a virtual machine may have no owners
            os.chown(path, -1, 0)
            path.chmod(0o770)  # for those of root's processes that have given up their capabilities
            os.chown(path, int(caller), -1)


def create_run_dir(root: Path, workload: str, now: datetime) -> RunDir:
    """Creates a new directory for a run, named after `now` (in any time zone)."""
    stamp = now.astimezone(UTC).strftime("%Y%m%dT%H%M%S.%f")[:-3] + "Z"
    parent = root / workload
    number = 1
    while True:
        run = RunDir(parent / (stamp if number == 1 else f"{stamp}-{number}"))
        try:
            parent.mkdir(parents=True, exist_ok=True)
            make_private_folder(run.path)
            run.nodes.mkdir()
            sync_directory(parent)
        except FileExistsError:
            if not parent.is_dir():
                raise ArtifactsError(f"{parent} must be a directory, but is a file") from None
            number += 1
        except OSError as error:
            raise ArtifactsError(f"{run.path} could not be made: {error.strerror or error}") from None
        else:
            return run


def start_run_dir(plan: Plan, name: str, root: Path = ROOT) -> tuple[RunDir, list[str]]:
    """A new run directory below `root`, with its plan and the link `latest`; and notes for the report."""
    run = create_run_dir(root, name, datetime.now(UTC))
    run.write_plan(plan)
    note = point_latest(root, run)
    return run, [note] if note else []


def point_latest(root: Path, run: RunDir) -> str | None:
    """Points `root/latest` to `run`. Returns a note if that fails, as the run can go on without it."""
    link = root / LATEST
    if os.path.lexists(link) and not link.is_symlink():
        return f"{link} is not a symbolic link, so it was left as it is and does not point to this run"
    temporary = root / f".{LATEST}.{os.getpid()}.tmp"
    try:
        temporary.unlink(missing_ok=True)
        temporary.symlink_to(os.path.relpath(run.path, root), target_is_directory=True)
        temporary.replace(link)
    except OSError as error:
        return f"{link} could not be pointed to this run: {error.strerror or error}"
    return None


def find_run_dir(root: Path, run: str) -> RunDir:
    """The run for the argument of `harness analyze`: its directory, a file in it, or `latest`. Raises
    `NoSuchRun` if it has no history."""
    path = root / LATEST if run == LATEST else Path(run)
    if run == LATEST and not os.path.exists(path):
        reason = (
            "points to a run that is gone"
            if path.is_symlink()
            else "does not exist; no run was made here yet"
        )
        raise NoSuchRun(f"{path} {reason}")
    if not os.path.exists(path):
        raise NoSuchRun(f"{run} does not exist; allowed: the directory of a run, or {LATEST}")
    found = RunDir(path.resolve() if path.is_symlink() else path)
    if not path.is_dir():
        found = RunDir(path.parent)
    if not found.history.is_file():
        raise NoSuchRun(f"{found.path} is not the directory of a run: it has no {found.history.name}")
    return found


def _pretty(value: Any) -> bytes:
    """Indented JSON, with keys in a fixed order."""
    return (
        msgspec.json.format(msgspec.json.encode(value, enc_hook=str, order="deterministic"), indent=2) + b"\n"
    )
