"""Plays many cases of one test, on one running cluster if the service's state can be restored between them.
Real servers cannot be restored, so their tries are rounds, each with other keys.

State in an application's memory survives a restore. So a try proves nothing by itself: whoever reports its
failure must first repeat it from a fresh start (docs/design/applications.md).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, Self

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces.cluster import (
    Cluster,
    Confirming,
    MarksMoves,
    Power,
    ReportsSteps,
    Rewinds,
)
from stormcellar.harness.core.interleaving.naming import Names
from stormcellar.harness.core.interleaving.turns import Turn
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.kept_servers import KeptServers
from stormcellar.harness.core.runner.quiet_phase import Owed
from stormcellar.harness.core.runner.run import Pieces, RecordedRun, execute
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.node_crashes import lasting_faults
from stormcellar.harness.one_run.analysis.stopping import with_watcher
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.harness.one_run.trial import Trial, trial_of
from stormcellar.harness.statements.recording import Recording
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

BEFORE_MAX: Final = 30


class Tried(NamedTuple):
    """`names` are those of the steps in `recording`, and `missed` has the turns whose steps were never sent.
    `before` lists the last cases that the same cluster has played earlier. `node_steps` counts the messages
    and syncs that the fault `step` has seen, by their names, and `chained_steps` does so for each situation
    of a chain. The steps of the `late` turns came after the script had stopped waiting for them."""

    case: Case
    trial: Trial
    history: Sequence[Op]
    recording: Recording
    names: Names
    missed: Sequence[Turn]
    before: Sequence[Case] = ()
    node_steps: Mapping[str, int] = {}
    late: Sequence[Turn] = ()
    chained_steps: Sequence[Mapping[str, int]] = ()


class Tries:
    """With `restores` set to False, every try has a fresh start."""

    def __init__(self, definition: Definition, restores: bool = True, is_simulated: bool = True) -> None:
        self.restores = restores
        self.is_simulated = is_simulated
        self.starts = 0
        """The number of fresh starts."""
        self.last_run: RunSummary | None = None
        """The analysis of the latest try, whose files may be gone."""
        self.began_s = 0.0
        """When the history of the latest try on real nodes began, on the monotonic clock."""
        self.definition = definition
        self._open = ExitStack()
        self._kept: Cluster | None = None
        self._servers: KeptServers | None = None
        self._kind: object = None
        self._played: list[Case] = []
        self._proved: list[Cause] = []
        """The causes with which those cases have failed."""
        self._has_kept = False

    @property
    def is_restoring(self) -> bool:
        """Whether tries share clusters. That is only known after the first try."""
        return self.restores and self._has_kept

    @property
    def is_running(self) -> bool:
        """Whether it has a cluster that the next try may use."""
        return self._kept is not None or (self._servers is not None and self._servers.is_whole)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the cluster. The next try starts a new one. Raises `ClusterError`."""
        self._kept, self._servers, self._played, self._proved = None, None, [], []
        self._open.close()

    def play(self, case: Case) -> Tried:
        """Raises `PlanError`."""
        pieces = catalog.assemble(case.plan, self.definition)
        pieces = self._placed(case.plan, pieces._replace(recorded=case.operations, turns=case.turns))
        pieces.workload.proved = [cause for cause in self._proved if str(cause) not in case.plan.accept]
        return self._play(case, pieces)

    def play_afresh(self, case: Case) -> Tried:
        """Plays a case on a cluster of its own, just as a recorded run does. Without operations, the case
        gets those of its seed. Raises `PlanError`."""
        pieces = catalog.assemble(case.plan, self.definition)
        self._begin()
        return self._play(case, pieces._replace(recorded=case.operations or None, turns=case.turns))

    def record(self, plan: Plan, pieces: Pieces, run_dir: RunDir) -> RunSummary:
        """Like `run_plan`, but on the running cluster. The run relies on no proof of an earlier try."""
        pieces = self._placed(plan, pieces)
        return run_plan(plan, pieces, run_dir, shared_dir=self._run_dir)

    def keep_servers(self, plan: Plan, folder: Path) -> None:
        """Lets the next rounds share one cluster, which has what the faults of this plan need. Its files go
        into `folder`. Raises `PlanError`."""
        self.close()
        self.starts += 1
        pieces = self._confirmed(plan)
        self._servers = KeptServers(pieces.cluster, folder, pieces.secret)
        self._open.callback(self._servers.close)

    def play_round(
        self, plan: Plan, run_dir: RunDir, past: Sequence[Op] = (), served_before: tuple[Owed, ...] = ()
    ) -> Tried:
        """Makes a run whose records stay in `run_dir`, on the kept servers if there are any. With the `past`
        of an earlier round, it only reads that round's keys again. Raises `PlanError`."""
        if (kept := self._servers) is None:
            self.starts += 1
            pieces = self._confirmed(plan)
        else:
            pieces = catalog.assemble(plan, self.definition)
            pieces = pieces._replace(cluster=kept.cluster, secret=kept.secret, kept=kept, past=past)
        pieces = pieces._replace(served_before=served_before, is_judged_if_overdue=True)
        tried = self._tried(Case(plan, ()), pieces, run_dir)
        if kept is not None and self.last_run is not None and not past:
            kept.faults += lasting_faults(plan, self.last_run.entries, pieces.requested, self.began_s)
        return tried

    def _confirmed(self, plan: Plan) -> Pieces:
        pieces = prepare(plan, self.definition)
        if isinstance(pieces.cluster, Confirming):
            pieces.cluster.confirm()
        return pieces

    def _play(self, case: Case, pieces: Pieces) -> Tried:
        tried = self._tried(case, pieces, self._run_dir)
        self._played.append(case)
        if tried.trial.reason is not None and tried.trial.reason not in self._proved:
            self._proved.append(tried.trial.reason)
        if self._kept is None or not tried.trial.operations:
            self.close()
        return tried

    def _tried(self, case: Case, pieces: Pieces, run_dir: RunDir) -> Tried:
        plan, recorded = case.plan, RecordedRun()

        def summarized() -> RunSummary:
            nonlocal recorded
            recorded = execute(plan, with_watcher(plan, pieces), run_dir)
            with abandonment:
                self.last_run = analyze(
                    plan, pieces.workload, pieces.requested, recorded, run_dir, is_round=True
                )
            return self.last_run

        self.last_run = None
        trial = trial_of(plan, pieces.workload, summarized)
        gate, before = recorded.gate, tuple(self._played[-BEFORE_MAX:])
        self.began_s = recorded.began_s
        tried = Tried(case, trial, recorded.history, recorded.recording, gate.names, gate.missed(), before)
        tried = tried._replace(late=gate.late())
        if isinstance(pieces.cluster, MarksMoves) and plan.program.is_chain:
            tried = tried._replace(chained_steps=pieces.cluster.steps_by_situation())
        if isinstance(pieces.cluster, ReportsSteps) and trial.operations:
            return tried._replace(node_steps=pieces.cluster.step_counts())
        return tried

    def _placed(self, plan: Plan, pieces: Pieces) -> Pieces:
        """Gives the pieces the restored cluster, or else a new one."""
        fresh = pieces.cluster
        kind = (
            plan.nodes,
            plan.clients,
            plan.concurrency,
            plan.world,
            plan.value_size,
            Power in catalog.abilities(catalog.built_in_specs(plan)),
        )
        kept = self._kept
        if self.restores and kind == self._kind and isinstance(kept, Rewinds) and kept.rewind():
            for file in filter(Path.is_file, self._run_dir.path.iterdir()):
                file.unlink()
            return pieces._replace(cluster=kept)
        self._begin()
        if self.restores and isinstance(fresh, Rewinds) and fresh.keep():
            self._kept, self._kind, self._has_kept = fresh, kind, True
            self._open.callback(fresh.close)
        return pieces

    def _begin(self) -> None:
        self.close()
        self.starts += 1
        self._run_dir = RunDir(Path(self._open.enter_context(TemporaryDirectory(prefix="stormcellar-"))))
        self._run_dir.nodes.mkdir()
