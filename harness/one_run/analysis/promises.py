"""Chooses the checkers of a run by what its system promises, and by `--expect`."""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.convergence import Convergence, CopiesAgree
from stormcellar.checkers.dumps.beside import WithoutCommands
from stormcellar.checkers.durability import Durability
from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.promises import MODELS, Promises
from stormcellar.checkers.registers import is_register
from stormcellar.checkers.sessions import Sessions
from stormcellar.checkers.staleness import Staleness
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, PlanError

OF_REGISTERS: Final = (Promises, Convergence, Staleness, Sessions, Durability)


def checkers_of(plan: Plan, workload: Workload) -> list[Checker]:
    """The workload's checkers. For a `Database` that promises less than linearizability, or several levels,
    its promises and durability take the place of those of registers; `--expect` takes that of
    linearizability, or of the isolation of transactions. Raises `PlanError` if the workload cannot be judged
    by it."""
    if workload.main is not None:
        return [*map(WithoutCommands, checkers_of(plan, workload.main)), *workload.checkers()]
    durability = _durability(plan, workload)
    chosen = [
        durability if isinstance(checker, Durability) else checker for checker in _chosen(plan, workload)
    ]
    return [*chosen, *workload.more_checkers]


def _chosen(plan: Plan, workload: Workload) -> list[Checker]:
    checkers = workload.checkers()
    expected = plan.expect
    if any(isinstance(checker, Transactions) for checker in checkers):
        if not expected:
            return checkers
        isolation = _isolation(plan)
        return [isolation if isinstance(checker, Transactions) else checker for checker in checkers]
    if expected == LINEARIZABLE and any(isinstance(checker, Linearizable) for checker in checkers):
        expected = ""  # it is judged already
    others = [checker for checker in checkers if not _is_of_registers(checker)]
    if len(others) < len(checkers):
        if plan.promises and (expected or not _is_strict(plan)):
            copies = [CopiesAgree(each.limit_s) for each in checkers if isinstance(each, Convergence)]
            return [_promises(plan), Durability(), *copies, *others]
        if expected:
            others = [checker for checker in checkers if not isinstance(checker, Linearizable)]
            return [_promises(plan), *[Durability()] * (len(others) < len(checkers)), *others]
    elif expected:
        raise PlanError(
            f"--expect {plan.expect}: workload {plan.workload} is not judged by consistency models; "
            "only register, kv and the workloads with transactions are"
        )
    return checkers


def _durability(plan: Plan, workload: Workload) -> Durability:
    """Counts the changes that the run may lose."""
    if workload.keeps_acknowledged or plan.may_lose:
        return Durability(plan.may_lose, f"which {_name(plan)} allows", plan.levels[0])
    because = f"which level {plan.level} allows with these faults"
    return Durability(plan.levels, because, plan.levels[0])


def _isolation(plan: Plan) -> Transactions:
    """Transactions that are linearizable are strictly serializable."""
    try:
        return Transactions("strict-serializable" if plan.expect == LINEARIZABLE else plan.expect)
    except ValueError:
        raise PlanError(
            f"--expect {plan.expect} is for registers, and workload {plan.workload} has transactions"
        ) from None


def _is_strict(plan: Plan) -> bool:
    """Whether there is one level, and it promises linearizability, which workloads judge themselves."""
    return plan.promises.get(plan.level) == LINEARIZABLE


def is_linearizable(plan: Plan) -> bool:
    """Whether a violation of linearizability makes the run invalid."""
    models = [plan.expect] if plan.expect else _asked(plan).values()
    return all(model == LINEARIZABLE for model in models)


def check_expectation(plan: Plan, workload: Workload) -> None:
    """Raises `PlanError` for options that do not fit what the system promises."""
    checkers_of(plan, workload)


def _promises(plan: Plan) -> Promises:
    """Operations without a level have the first one of the plan. Raises `PlanError` for a level that promises
    something else than a model of registers."""
    if plan.expect not in ("", *MODELS):
        raise PlanError(f"--expect {plan.expect} is for transactions, and workload {plan.workload} has none")
    system = _name(plan)
    try:
        return Promises(_asked(plan), system, plan.expect, seconds=plan.analysis_limit_s)
    except ValueError as error:
        raise PlanError(f"--level {plan.level} of {system} is not for registers: {error}") from None


def _name(plan: Plan) -> str:
    return plan.system.rpartition(":")[2]


def _asked(plan: Plan) -> dict[str, str]:
    """The levels of the run with their promises; none for the bundled store."""
    return {level: plan.promises[level] for level in plan.levels if level in plan.promises}


def _is_of_registers(checker: Checker) -> bool:
    if isinstance(checker, Linearizable):
        return is_register(checker.model)
    return isinstance(checker, OF_REGISTERS)
