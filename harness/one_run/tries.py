"""Plays many cases of one test, on one running cluster if the service's state can be restored between them.

State in an application's memory survives a restore. So a try proves nothing by itself: whoever reports its
failure must first repeat it from a fresh start (docs/design/simulator.md).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, Protocol, Self

from stormcellar.checkers.history import Op
from stormcellar.harness.analysis.analyze import analyze
from stormcellar.harness.analysis.summary import RunSummary
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.cluster.base import Cluster, Power
from stormcellar.harness.cluster.local.kept import KeptProcesses
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.trial import Trial, trial_of
from stormcellar.harness.records.run_dir import RunDir
from stormcellar.harness.runner.run import Pieces, RecordedRun, execute
from stormcellar.harness.script.naming import Names
from stormcellar.harness.script.turns import Turn
from stormcellar.harness.simulator.programs.kept import KeptCluster
from stormcellar.harness.steps.recording import Recording


class Kept(Cluster, Protocol):
    """A cluster that outlives its run. The first `setup` starts the nodes, and the state is saved once the
    workload's set-up has run. After that, `setup` and `teardown` do nothing, and the owner calls `rewind`
    between runs and `close` after the last. All runs must use the same directory."""

    def __init__(self, like: Cluster) -> None:
        """`like` is a cluster that has not been started."""

    @staticmethod
    def fits(cluster: Cluster) -> bool:
        """Whether this class can stand in for the cluster."""

    def rewind(self) -> bool:
        """Returns False if the next run needs a fresh start."""

    def close(self) -> None: ...


KEPT: Final[Sequence[type[Kept]]] = (KeptCluster, KeptProcesses)


class Tried(NamedTuple):
    """`names` are those of the steps in `recording`, and `missed` has the turns whose steps were never sent.
    `before` lists the cases that the same cluster has played earlier."""

    case: Case
    trial: Trial
    history: Sequence[Op]
    recording: Recording
    names: Names
    missed: Sequence[Turn]
    before: Sequence[Case] = ()


class Tries:
    """With `restores` set to False, every try has a fresh start."""

    def __init__(self, definition: Definition, restores: bool = True, is_simulated: bool = True) -> None:
        self.restores = restores
        self.is_simulated = is_simulated
        self.starts = 0
        """The number of fresh starts."""
        self._definition = definition
        self._open = ExitStack()
        self._kept: Kept | None = None
        self._kind: object = None
        self._played: list[Case] = []
        self._has_kept = False

    @property
    def is_restoring(self) -> bool:
        """Whether tries share clusters. That is only known after the first try."""
        return self.restores and self._has_kept

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the cluster. The next try starts a new one."""
        self._kept, self._played = None, []
        self._open.close()

    def play(self, case: Case) -> Tried:
        """Raises `PlanError`."""
        plan = case.plan
        pieces = catalog.assemble(plan, self._definition)._replace(recorded=case.operations, turns=case.turns)
        pieces, recorded = self._placed(case, pieces), RecordedRun()

        def summarized() -> RunSummary:
            nonlocal recorded
            recorded = execute(plan, pieces, self._run_dir)
            return analyze(plan, pieces.workload, pieces.requested, recorded, self._run_dir)

        trial = trial_of(plan, pieces.workload, summarized)
        gate, before = recorded.gate, tuple(self._played)
        self._played.append(case)
        if self._kept is None or not trial.operations:
            self.close()
        return Tried(case, trial, recorded.history, recorded.recording, gate.names, gate.missed(), before)

    def _placed(self, case: Case, pieces: Pieces) -> Pieces:
        """Gives the pieces the restored cluster, or else a new one."""
        plan, fresh = case.plan, pieces.cluster
        keep = next((each for each in KEPT if self.restores and each.fits(fresh)), None)
        if keep is None:
            self._begin()
            return pieces
        kind = (
            plan.nodes,
            plan.clients,
            plan.concurrency,
            plan.world,
            Power in catalog.abilities(plan.fault_specs),
        )
        if self._kept is not None and kind == self._kind and self._kept.rewind():
            for file in filter(Path.is_file, self._run_dir.path.iterdir()):
                file.unlink()
        else:
            self._begin()
            self._kept, self._kind, self._has_kept = keep(fresh), kind, True
            self._open.callback(self._kept.close)
        return pieces._replace(cluster=self._kept)

    def _begin(self) -> None:
        self.close()
        self.starts += 1
        self._run_dir = RunDir(Path(self._open.enter_context(TemporaryDirectory(prefix="stormcellar-"))))
        self._run_dir.nodes.mkdir()
