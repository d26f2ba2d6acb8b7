"""Proof that random runs find broken transactions: each breaks one rule of store/core/transactions/."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from stormcellar.store.core import caspaxos
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.messages import Failed, Lock, Outcome, Register
from stormcellar.store.core.procedure import Procedure, run_all
from stormcellar.store.core.transactions import ending, keys, manager
from stormcellar.store.core.transactions.accesses import Effects, Step, carry_out
from tests.support.transaction_runs import TransactionRun

Patch = pytest.MonkeyPatch
ATTEMPTS = 100


def _releases_locks_before_the_decision(patch: Patch) -> None:
    def early(c: RequestContext, lock: Lock, commits: bool) -> Procedure[Outcome | Failed]:
        yield from ending.end(c, replace(lock, keys=lock.keys[:1]), lock.keys[1:], "committed")
        return (yield from ending.decide(c, lock, commits))

    patch.setattr(manager, "decide", early)


def _reads_each_key_once(patch: Patch) -> None:
    def once(c: RequestContext, names: Sequence[str], kept_bytes) -> Procedure[dict[str, Register] | Failed]:
        found = yield from run_all([keys.read(c, key) for key in names])
        failures = [each for each in found if isinstance(each, Failed)]
        return (
            failures[0]
            if failures
            else {key: Register(each.value, 0, ()) for key, each in zip(names, found, strict=True)}
        )

    patch.setattr(manager, "snapshot", once)


def _loses_its_decisions_at_restart(patch: Patch) -> None:
    def start(self: manager.Transactions) -> None:
        for storage_key in self._node.journal.scan(manager.DECISIONS, manager.DECISIONS, 1_000):
            self._node.journal.put(storage_key, None)

    patch.setattr(manager.Transactions, "start", start)


def _skips_phase_two_for_one_key(patch: Patch) -> None:
    def all_but_one(
        c: RequestContext, lock: Lock, others: Sequence[str], known: Outcome | None
    ) -> Procedure[bool]:
        return (yield from ending.end(c, lock, others[:-1], known))

    patch.setattr(manager, "end", all_but_one)


def _removes_the_entry_before_the_locks(patch: Patch) -> None:
    def reverse(
        c: RequestContext, lock: Lock, others: Sequence[str], known: Outcome | None
    ) -> Procedure[bool]:
        yield from ending.end(c, lock, (), known)
        return (yield from ending.end(c, lock, others, known))

    patch.setattr(manager, "end", reverse)


def _commits_after_other_changes(patch: Patch) -> None:
    outcome_by = ending._outcome_by

    def careless(state: Register, lock: Lock) -> Outcome:
        known = outcome_by(state, lock)
        return "undecided" if known == "over" and lock.unless_changed and len(lock.keys) > 1 else known

    patch.setattr(ending, "_outcome_by", careless)


def _applies_its_change_again_on_every_retry(patch: Patch) -> None:
    apply = caspaxos._apply

    def forgetful(
        c: RequestContext, key: str, base: Register, attempts: object, decide: caspaxos.Decide[object]
    ) -> object:
        return apply(c, key, replace(base, recent=()), attempts, decide)  # type: ignore[arg-type]

    patch.setattr(caspaxos, "_apply", forgetful)


def _checks_conditions_on_an_earlier_value(patch: Patch) -> None:
    change = manager._change

    def check_first(
        c: RequestContext, key: str, steps: Sequence[Step], lock: Lock | None, waits: bool = True
    ) -> Procedure[Effects | Failed]:
        found = yield from keys.read(c, key)
        if isinstance(found, Failed):
            return found
        effects = carry_out(c, steps, Register(found.value, 0, ()))
        if isinstance(effects, Failed):
            return effects
        return (yield from change(c, key, [step for step in steps if step[1].verb != "expect"], lock, waits))

    patch.setattr(manager, "_change", check_first)


@pytest.mark.parametrize(
    ("break_it", "first_seed"),
    [
        (_releases_locks_before_the_decision, 265),
        (_reads_each_key_once, 375),
        (_loses_its_decisions_at_restart, 721),
        (_skips_phase_two_for_one_key, 250),
        (_removes_the_entry_before_the_locks, 251),
        (_commits_after_other_changes, 258),
        (_applies_its_change_again_on_every_retry, 250),
        (_checks_conditions_on_an_earlier_value, 253),
    ],
)
def test_broken_commit_is_found(
    break_it: Callable[[Patch], None], first_seed: int, monkeypatch: Patch
) -> None:
    """Many seeds before the first one find nothing."""
    break_it(monkeypatch)
    assert any(TransactionRun(seed).play() for seed in range(first_seed, first_seed + ATTEMPTS))
