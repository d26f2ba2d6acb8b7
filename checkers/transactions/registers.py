"""Infers the isolation of transactions over registers.

A read shows the writer of its version, but not which of two versions came first. So each verdict on a strong
model has a proof: an order of the transactions that explains all reads, or a few transactions that no order
explains. The weak models are decided directly.

`--all` repeats the search without the transactions of the anomalies that it has found, so it may miss
anomalies that share a transaction. Above 300 transactions, it may also miss the kinds that only models
stronger than `causal` forbid.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from msgspec import UNSET

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.limits import ENDED
from stormcellar.checkers.models import Value
from stormcellar.checkers.transactions.anomaly import Anomaly, InferredAnomalies
from stormcellar.checkers.transactions.dynamic_order import TooLong
from stormcellar.checkers.transactions.models import (
    IMPLIED,
    MODELS,
    NO_ORDER,
    REAL_TIME,
    SESSIONS,
    IsolationModel,
    forbidding,
)
from stormcellar.checkers.transactions.order_solver import SERIAL, SNAPSHOTS, VISITS_MAX, OrderSolver, Refuted
from stormcellar.checkers.transactions.parallel_snapshots import PARALLEL_SNAPSHOTS, is_parallel_snapshots
from stormcellar.checkers.transactions.positions import infer_by_positions
from stormcellar.checkers.transactions.registers_proof import explained, lost_update, violation
from stormcellar.checkers.transactions.registers_reads import Registers, read_registers
from stormcellar.checkers.transactions.weak import WEAK, WeakModels

ORDERS: Final = (NO_ORDER, SESSIONS, REAL_TIME)
WHOLE_MAX: Final = 300
"""The number of transactions up to which parallel snapshot isolation is decided completely."""
STALE_ROUNDS_MAX: Final = 10
"""The number of searches for further anomalies that may find no new kind."""
VISITS_UNASKED: Final = 5_000_000
"""The effort for models that were not asked for."""


def infer(
    operations: Sequence[OpPair],
    expect: IsolationModel | None = None,
    has_times: bool = True,
    initial: Value = UNSET,
) -> InferredAnomalies:
    """`operations`: those named `txn`, by invocation. `expect`: the model to decide first. `has_times`:
    whether the events are in the order of real time. `initial`: the value with which all keys begin.
    HistoryError if a value is written to a key twice."""
    registers, anomalies = read_registers(operations, initial)
    known = infer_by_positions(registers)
    if known is None:
        return _Inference(registers, anomalies, has_times).run(expect)
    if known.undecided:
        anomalies = [*_Inference(registers, anomalies, has_times).run(expect).anomalies]
    return InferredAnomalies((*anomalies, *known.anomalies), known.undecided)


def infer_every(
    operations: Sequence[OpPair], has_times: bool = True, initial: Value = UNSET
) -> InferredAnomalies:
    """As `infer`, with anomalies that break no further model: those that remain without the transactions of
    the ones found before. In long histories only those are added that need no search for an order."""
    first = infer(operations, None, has_times, initial)
    registers, _ = read_registers(operations, initial)
    anomalies, last = [*first.anomalies], first.anomalies
    stale_rounds = 0
    with suppress(*ENDED):
        while last and stale_rounds < STALE_ROUNDS_MAX:
            involved = {
                end.start
                for anomaly in last
                for step in anomaly.dependencies
                for end in (step.tail, step.head)
            }
            involved |= {operation.start for anomaly in last for operation in anomaly.operations}
            rest = [
                at for at, operation in enumerate(registers.operations) if operation.start not in involved
            ]
            registers = registers.part(rest)
            inference = _Inference(registers, [], has_times)
            known = {anomaly.name for anomaly in anomalies}
            is_short = len(registers.operations) <= WHOLE_MAX
            last = inference.run(None).anomalies if is_short else inference.direct_anomalies(known)
            is_new = {anomaly.name for anomaly in last} - known
            stale_rounds = 0 if is_new else stale_rounds + 1
            anomalies += last
    return InferredAnomalies(tuple(anomalies), first.undecided)


class _Inference:
    """The models that hold, that are broken, and that are not decided yet."""

    def __init__(self, registers: Registers, anomalies: list[Anomaly], has_times: bool) -> None:
        self._registers = registers
        self._anomalies: list[Anomaly] = []
        self._of_parts: list[Anomaly] = []
        """Those that were found while looking for an order, unless another one breaks all that they break."""
        self._broken: set[IsolationModel] = set()
        self._has_times = has_times
        self._orders = ORDERS if has_times else (NO_ORDER, SESSIONS)
        self._holding: list[IsolationModel] = []
        """These hold, and so do all that they imply."""
        self._refuted: dict[IsolationModel, Registers] = {}
        """The transactions that no order explains, by strong model."""
        self._too_long: set[IsolationModel] = set()
        for anomaly in anomalies:
            self._add(anomaly)

    def run(self, expect: IsolationModel | None) -> InferredAnomalies:
        with suppress(*ENDED):  # keeps the results until then
            self._decide(expect)
        with suppress(*ENDED):
            self._add_violations()
        models = [IsolationModel(base, order) for base in IMPLIED for order in self._orders]
        holding = {model for model in models if self._holds(model)}
        found = self._anomalies + self._of_parts
        anomalies = [explained(self._registers, anomaly, holding) for anomaly in found]
        undecided = [model for model in MODELS.values() if not self._is_known(model)]
        return InferredAnomalies(tuple(anomalies), tuple(undecided))

    def direct_anomalies(self, known: Collection[str]) -> tuple[Anomaly, ...]:
        """Those that need no search for an order. Kinds that are `known` are not explained again."""
        if (lost := lost_update(self._registers)) is not None:
            self._add(lost)
        self._decide_weak_models()
        return tuple(
            anomaly if anomaly.name in known else explained(self._registers, anomaly, ())
            for anomaly in self._anomalies
        )

    def _decide(self, expect: IsolationModel | None) -> None:
        if (lost := lost_update(self._registers)) is not None:
            self._add(lost)
        if expect is not None and expect.base in (SERIAL, SNAPSHOTS):
            for order in reversed(self._orders[expect.order :]):
                self._solve(IsolationModel(expect.base, order), VISITS_MAX)
        self._decide_weak_models(is_solved=True)
        for order in reversed(self._orders):
            self._solve_strong(order)

    def _is_known(self, model: IsolationModel) -> bool:
        return model in self._broken or self._holds(model)

    def _holds(self, model: IsolationModel) -> bool:
        return any(stronger.implies(model) for stronger in self._holding)

    def _add(self, anomaly: Anomaly) -> None:
        self._replace_by(anomaly)
        self._anomalies.append(anomaly)

    def _replace_by(self, anomaly: Anomaly) -> None:
        broken = set(forbidding(anomaly.name))
        self._of_parts = [part for part in self._of_parts if not broken.issuperset(forbidding(part.name))]
        self._broken |= broken

    def _solve(self, model: IsolationModel, visits_max: int = VISITS_UNASKED) -> None:
        if not self._is_known(model) and model not in self._refuted and model not in self._too_long:
            try:
                OrderSolver(self._registers, model, visits_max, self._has_times).run()
                self._holding.append(model)
            except Refuted as refuted:
                part = self._refuted[model] = self._registers.part(refuted.numbers)
                if len(part.operations) < len(self._registers.operations):
                    self._judge_part(part)
            except TooLong:
                self._too_long.add(model)

    def _judge_part(self, part: Registers) -> None:
        """Adds the anomalies of a few transactions. Weaker models that they break, too, then need no
        search for an order of all transactions."""
        inference = _Inference(part, [], self._has_times)
        inference._decide(None)
        inference._add_violations()
        for anomaly in inference._anomalies + inference._of_parts:
            if not self._broken.issuperset(forbidding(anomaly.name)):
                self._replace_by(anomaly)
                self._of_parts.append(anomaly)

    def _solve_strong(self, order: int) -> None:
        for base in (SERIAL, SNAPSHOTS):
            self._solve(IsolationModel(base, order))

    def _decide_weak_models(self, is_solved: bool = False) -> None:
        """Begins with the strongest order, because models that hold with it also hold with the others.
        `is_solved`: looks for an order of all transactions before, which mostly takes less time."""
        found: list[tuple[list[IsolationModel], Anomaly]] = []
        for order in reversed(self._orders):
            if is_solved:
                self._solve_strong(order)
            weak = [IsolationModel(base, order) for base in ("read-uncommitted", *WEAK.values())]
            if not all(map(self._is_known, weak)):
                anomaly = WeakModels(self._registers, order).violation(self._broken)
                if anomaly is None:
                    self._holding += [model for model in weak if not self._is_known(model)]
                else:
                    found.append((weak, anomaly))
        for weak, anomaly in reversed(found):
            if not self._broken.issuperset(forbidding(anomaly.name)):
                self._add(anomaly)
            self._holding += [model for model in weak if not self._is_known(model)]

    def _add_violations(self) -> None:
        """Adds those of the weakest strong models, which break the others."""
        for order in self._orders:
            for base in (PARALLEL_SNAPSHOTS, SNAPSHOTS, SERIAL):
                model = IsolationModel(base, order)
                if base == PARALLEL_SNAPSHOTS and not self._is_known(model):
                    self._decide_parallel(model)
                if not self._is_known(model) and model in self._refuted:
                    self._add(violation(self._refuted[model], model))

    def _decide_parallel(self, model: IsolationModel) -> None:
        """Looks at all transactions or, if they are many, at those that violate snapshot isolation."""
        is_whole = len(self._registers.operations) <= WHOLE_MAX
        snapshots = IsolationModel(SNAPSHOTS, model.order)
        part = self._registers if is_whole else self._refuted.get(snapshots)
        holds = None if part is None else is_parallel_snapshots(part, model.order)
        if part is not None and holds is False:
            self._add(violation(part, model))
        elif is_whole and holds:
            self._holding.append(model)
