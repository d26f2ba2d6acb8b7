"""The random data runs (tests/support/data_runs.py) find stores that lose or duplicate data."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from stormcellar.store.core.data import edit_coordinator, quorum, siblings
from stormcellar.store.core.data.edits import Edits
from stormcellar.store.core.messages import Add, Cell, DataRecord, Fetched, Siblings, Update
from stormcellar.store.core.repair.hints import Hints
from tests.support.data_runs import Outcomes, counter_run, last_write_run, map_run, siblings_run


def _increments_are_tried_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    never = property(lambda self: None, lambda self, replica: None)
    monkeypatch.setattr(edit_coordinator._Attempt, "_pinned", never, raising=False)


def _edits_are_not_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    update = Edits._update

    def forgetful(self: Edits, peer: str, question: Update) -> None:
        if question.session in self._sessions and isinstance(question.edit, Add):
            self._sessions[question.session].by_rid.clear()
        update(self, peer, question)

    monkeypatch.setattr(Edits, "_update", forgetful)


def _a_merge_drops_a_concurrent_sibling(monkeypatch: pytest.MonkeyPatch) -> None:
    def the_later(a: Siblings, b: Siblings) -> Siblings:
        return a if a.stamp >= b.stamp else b

    monkeypatch.setattr(siblings, "sync", the_later)


def _a_read_repair_writes_the_older_value(monkeypatch: pytest.MonkeyPatch) -> None:
    def older(record: DataRecord | None, fetched: list[tuple[str, Fetched]]) -> DataRecord | None:
        cells = [
            cell for cell in (record, *[answer.record for _, answer in fetched]) if isinstance(cell, Cell)
        ]
        return min(cells, key=lambda cell: cell.stamp, default=None)

    monkeypatch.setattr(quorum, "merge_answers", older)


def _a_hint_is_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    def lose(self: Hints, target: str, key: str, record: DataRecord, since_ms: int) -> bool:
        return True

    monkeypatch.setattr(Hints, "keep", lose)


@pytest.mark.parametrize(
    ("break_it", "run"),
    [
        (_increments_are_tried_elsewhere, counter_run),
        (_edits_are_not_remembered, counter_run),
        (_a_merge_drops_a_concurrent_sibling, siblings_run),
        (_a_read_repair_writes_the_older_value, last_write_run),
        (_a_hint_is_not_kept, map_run),
    ],
)
def test_broken_data_path_is_found(
    break_it: Callable[[pytest.MonkeyPatch], None],
    run: Callable[[int], Outcomes],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def runs() -> None:
        for seed in range(100):
            run(seed)

    break_it(monkeypatch)
    with pytest.raises(AssertionError):
        runs()
