"""Plays a long run as rounds on one start of its cluster.

Damage may come long after a write. So after each round, the keys that were read longest ago are read again,
and at the end those of all rounds are. That also happens after the first Ctrl-C, as the final reads of any
run do.
"""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.operations import joined
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.cluster import ClusterError, Confirming, NodeState
from stormcellar.harness.core.plan.plan import ROUNDS_MAX, Plan
from stormcellar.harness.core.records import rounds
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.core.records.rounds import Reading, RoundRecord
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.deaths import SeesExits
from stormcellar.harness.core.runner.kept_servers import KeptServers
from stormcellar.harness.core.runner.observer import CHECKING, RUNNING, SILENT, STARTING, STOPPING, Observer
from stormcellar.harness.core.runner.recorder import RecorderError
from stormcellar.harness.core.runner.run import Pieces, RecordedRun, execute
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.memory_need import with_memory_guard
from stormcellar.harness.one_run.analysis.node_crashes import lasting_faults
from stormcellar.harness.one_run.analysis.service_record import ServiceRecord
from stormcellar.harness.one_run.analysis.stopping import with_watcher
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary, as_json
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.long_run.division import Division
from stormcellar.harness.one_run.long_run.rereading import past_of, with_later_faults
from stormcellar.harness.one_run.long_run.tally import Tally, is_excused
from stormcellar.harness.one_run.long_run.whole_history import WholeHistory
from stormcellar.harness.one_run.report.save import save, save_page_of_rounds
from stormcellar.harness.one_run.run_plan import save_node_steps
from stormcellar.harness.one_run.server_case import ServerCase, write_rounds

PAGE_GROWTH: Final = 1.05
"""The page is written again once the rounds have grown by this factor, and after each one that is not valid
in a new way."""
UNKNOWN_READINGS_MAX: Final = 3
"""After so many in a row, the readings at the end are given up, because each may wait a minute for a cluster
that no longer responds."""
UNDER_WAY: Final = "the run is still under way, or it was killed"


class RoundsObserver:
    """Follows a long run. These methods do nothing."""

    def of_round(self, plan: Plan, pieces: Pieces, run_dir: RunDir) -> Observer:
        """The observer of the next round."""
        return SILENT

    def reads_at_end(self, count: int) -> None:
        """The keys of so many rounds are about to be read again."""

    def on_record(self, record: RoundRecord) -> None:
        """A round or a second reading has been judged."""


def run_in_rounds(
    division: Division,
    pieces: Pieces,
    definition: Definition,
    run_dir: RunDir,
    observer: RoundsObserver | None = None,
    notes: Sequence[str] = (),
) -> RunSummary:
    """The same as `run_plan`. The `pieces` are those of the whole plan, and their cluster serves all
    rounds."""
    if isinstance(pieces.cluster, Confirming):
        pieces.cluster.confirm()
    tally = Tally(division.plan, pieces.requested, run_dir, [*notes, *pieces.notes])
    whole = WholeHistory(run_dir.history, division.plan.concurrency)
    kept = KeptServers(pieces.cluster, run_dir.path, pieces.secret)
    run = _LongRun(division, definition, run_dir, observer or RoundsObserver(), tally, whole, kept)
    with run.stop:
        try:
            run.play()
        except (ArtifactsError, RecorderError) as error:
            tally.failures.append(str(error))
        finally:
            run.close()
        summary = tally.summary(whole.recorder.digest, run.interrupted_s, run.unfinished)
        unwritten = save(summary)
    return dataclasses.replace(summary, failures=[*summary.failures, unwritten]) if unwritten else summary


@dataclasses.dataclass
class _LongRun:
    division: Division
    definition: Definition
    run_dir: RunDir
    observer: RoundsObserver
    tally: Tally
    whole: WholeHistory
    kept: KeptServers
    interrupted_s: float | None = None
    unfinished: str = ""

    def __post_init__(self) -> None:
        self.stop = StopRequest(lambda: self._display.restore_terminal())
        self._display = SILENT
        self._plans: list[Plan] = []
        self._quiet: Sequence[Op] = ()
        self._served = ServiceRecord()
        self._statuses: set[str] = set()
        self._excused: set[Reading] = set()
        """The second readings that have shown damage, although they are valid. Their folders stay."""
        self._rounds_on_page = 0
        self._must_end = False
        """Whether a failure or `--stop-on-violation` forbids any further request."""

    def play(self) -> None:
        """Raises `ArtifactsError` and `RecorderError`."""
        tally = self.tally
        while True:
            obstacle = self._play_round()
            is_over = self.division.is_over(tally.rounds, self.whole.elapsed_s, tally.operations)
            if self._must_end or self.stop.requested or is_over:
                break
            if tally.rounds == ROUNDS_MAX:
                obstacle = "there are no keys for further rounds; raise --round-time"
            if obstacle:
                self.unfinished = f"the run had to end after round {tally.rounds}, because {obstacle}"
                break
            self.whole.add_quiet(self._quiet)  # As in any run, no write follows the last round's final reads.
            if (oldest := next(iter(tally.latest), tally.rounds)) < tally.rounds:
                self._read_again(oldest)
            if self._must_end or self.stop.requested:
                break
        if not is_over and not tally.failures and not self.unfinished:
            self.interrupted_s = self.interrupted_s or self.whole.elapsed_s
        if tally.unread and not self._must_end:
            self.observer.reads_at_end(len(tally.unread))
        in_vain = 0
        for number in tally.unread:
            if self._must_end or in_vain >= (1 if self.stop.requested else UNKNOWN_READINGS_MAX):
                return
            in_vain = in_vain + 1 if self._read_again(number) is Status.UNKNOWN else 0
        if not self._must_end and tally.rounds in tally.latest and self.kept.complete(self._new_crashes):
            self._read_again(tally.rounds)

    def close(self) -> None:
        for close in (self.kept.close, self.whole.recorder.close):
            try:
                close()
            except (ClusterError, RecorderError) as error:
                if not any(str(error) in failure for failure in self.tally.failures):
                    self.tally.failures.append(str(error))

    def _play_round(self) -> str:
        """Returns the reason why no further round can follow, if there is one."""
        reading = Reading(self.tally.rounds + 1)
        plan = self.division.plan_of(reading.number, self.tally.operations)
        self._plans.append(plan)
        pieces = self._pieces(plan)._replace(served_before=self._served.owed_in(plan))
        pieces = with_memory_guard(plan, with_watcher(plan, pieces), "lower --round-time or --rate")
        folder = self._new_folder(reading, plan)
        self._display = self.observer.of_round(plan, pieces, folder)
        with self._display as display:
            recorded = execute(plan, pieces, folder, _Joining(display, self.whole, 0.0), self.stop)
            display.phase(CHECKING)
            summary = analyze(plan, pieces.workload, pieces.requested, recorded, folder, (), display)
        if summary.interrupted_s is not None:
            self.interrupted_s = self.whole.place.began_s + summary.interrupted_s
        if summary.status == Status.INVALID.value:
            self.tally.failures += filter(None, [save_node_steps(self.kept.cluster, folder)])
        self._conclude(reading, summary, save(summary))
        self._quiet = recorded.quiet
        self._served.add(plan, pieces.workload, [*recorded.history, *recorded.quiet])
        faults = [
            *self.kept.faults,
            *lasting_faults(plan, summary.entries, pieces.requested, recorded.began_s),
        ]
        self.kept.faults = list({replace(fault, healed_s=0.0): fault for fault in faults}.values())
        if reading.number == 1:
            with suppress(OSError):  # the store has no such file, and the next round reports a full disk
                shutil.copyfile(folder.servers, self.run_dir.servers)
        return "" if self._must_end else self._obstacle(summary)

    def _read_again(self, number: int) -> Status:
        seen, reading = self.tally.latest[number], Reading(number, self.tally.rounds)
        latest = rounds.dir_of(self.run_dir, seen.reading)
        plan = replace(self._plans[number - 1], stop_on_violation=False)
        past = past_of(latest, self.whole.elapsed_s - seen.began_s)
        pieces, folder = self._pieces(plan)._replace(past=past), self._new_folder(reading, plan)
        recorded = execute(plan, pieces, folder, _Joining(SILENT, self.whole, past[-1].time / 1e9))
        summary = analyze(plan, pieces.workload, pieces.requested, recorded, folder)
        if summary.verdict.status is Status.INVALID:
            with suppress(ArtifactsError):  # the verdict stands without them
                write_rounds(folder.path, ServerCase(tuple(self._plans[number - 1 :]), rereads=True, own=0))
                self._add_later_faults(recorded, len(past), seen, folder)
                summary = analyze(plan, pieces.workload, pieces.requested, recorded, folder)
        is_valid = summary.status == Status.VALID.value
        self._conclude(reading, summary, _save_results(summary) if is_valid else save(summary))
        if any(map(is_excused, summary.verdict.parts)):
            self._excused.add(reading)
        is_plain = seen.status == Status.VALID.value and seen.reading not in self._excused
        if seen.after and is_plain and not summary.failures:
            shutil.rmtree(latest.path, ignore_errors=True)
        return summary.verdict.status

    def _add_later_faults(self, recorded: RecordedRun, past: int, seen: RoundRecord, folder: RunDir) -> None:
        last_seen = seen.after or seen.number
        later = [each for each in self.tally.records if not each.after and each.number > last_seen]
        history = with_later_faults(recorded.history, past, self.whole.place.began_s, self.run_dir, later)
        lines = msgspec.json.Encoder(order="deterministic").encode_lines(history)
        write_atomically(folder.history, lines)
        recorded.history, recorded.digest = history, sha256(lines).hexdigest()

    def _pieces(self, plan: Plan) -> Pieces:
        pieces = catalog.assemble(plan, self.definition)
        return pieces._replace(cluster=self.kept.cluster, secret=self.kept.secret, kept=self.kept)

    def _new_folder(self, reading: Reading, plan: Plan) -> RunDir:
        folder = rounds.dir_of(self.run_dir, reading)
        try:
            folder.nodes.mkdir(parents=True)
        except OSError as error:
            raise ArtifactsError(f"{folder.path} could not be made: {error.strerror or error}") from None
        folder.write_plan(plan)
        self.whole.begin_round(0.0, starts_clock=False)  # for a round that fails before its clients begin
        return folder

    def _conclude(self, reading: Reading, summary: RunSummary, unwritten: str | None) -> None:
        record = self.tally.add(reading, self.whole.place, summary)
        self.tally.failures += filter(None, [unwritten])
        rounds.append_record(self.run_dir, record)
        self.observer.on_record(record)
        is_violation = summary.verdict.status is Status.INVALID
        if self.tally.failures or (is_violation and self.division.plan.stop_on_violation):
            self._must_end = True
        is_news = record.status not in (*self._statuses, FAILED)
        self._statuses.add(record.status)
        if is_news or self.tally.rounds > self._rounds_on_page * PAGE_GROWTH:
            self._rounds_on_page = self.tally.rounds
            with suppress(ArtifactsError):  # the next round reports a full disk
                save_page_of_rounds(self.tally.summary(unfinished=UNDER_WAY))

    def _obstacle(self, summary: RunSummary) -> str:
        """The next round would blame the system for the damage that this one has left behind."""
        if unhealed := [entry.fault for entry in summary.entries if entry.healed_s is None]:
            return f"the fault {unhealed[0]} could not be healed"
        away = self.kept.complete(self._nodes_away)
        if away := away or list(summary.reactions.missing if summary.reactions else ()):
            return f"{joined(away)} did not come back; with --one-history, a run continues without a node"
        return "" if self.kept.is_whole else "a node was still starting; raise --recovery-limit"

    async def _nodes_away(self) -> list[str]:
        states, crashed = self.kept.cluster.states(), await self._new_crashes()
        return [node for node, state in states.items() if state != "up" and node not in crashed]

    async def _new_crashes(self) -> list[str]:
        """The nodes that have exited since the last requests. The next ones report and restart them."""
        cluster = self.kept.cluster
        cluster.states()  # which makes some clusters look at their processes
        return [exit.node for exit in cluster.deaths.unhandled] if isinstance(cluster, SeesExits) else []


def _save_results(summary: RunSummary) -> str | None:
    """A valid second reading needs no page of its own. Returns an error message if this fails."""
    try:
        RunDir(summary.run_dir).write_results(as_json(summary))
    except ArtifactsError as error:
        return str(error)
    return None


class _Joining(Observer):
    """Passes the events of a round to its `display`, and adds them to the `whole` history. The round's own
    history begins at `past_s`."""

    def __init__(self, display: Observer, whole: WholeHistory, past_s: float) -> None:
        self._display, self._whole, self._past_s = display, whole, past_s

    def phase(self, name: str) -> None:
        if name == RUNNING:
            self._whole.begin_round(self._past_s)
        starts_again = name == STARTING and self._whole.elapsed_s > 0
        if name != STOPPING and not starts_again:  # the nodes keep running between the rounds
            self._display.phase(name)

    def starting(self, steps: Mapping[str, str]) -> None:
        self._display.starting(steps)

    def on_op(self, op: Op) -> None:
        self._whole.add(op)
        self._display.on_op(op)

    def tick(self, elapsed_s: float, states: Mapping[str, NodeState]) -> None:
        self._whole.recorder.tick()
        self._display.tick(elapsed_s, states)
