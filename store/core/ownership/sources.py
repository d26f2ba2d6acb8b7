"""The old owners from which a new owner pulls: how far it has read their data, and whether they respond."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.data.record import RECORD_BYTES_MAX
from stormcellar.store.core.messages import KEY_BYTES_MAX, Pull, Pulled
from stormcellar.store.core.messages.replica import Families
from stormcellar.store.core.options import MS
from stormcellar.store.core.pages import allowance_nanos
from stormcellar.store.core.procedure import Procedure, ask, run_all

ATTEMPT_NANOS: Final = 1_000 * MS
"""The time for a page, before the allowance for its bytes."""
RETRY_NANOS: Final = 100 * MS
ROOM_NANOS: Final = 1_000 * MS
"""The wait before a node without room tries again."""
LAST_KEY: Final = "\U0010ffff" * (KEY_BYTES_MAX // 4)


@dataclass(slots=True)
class Source:
    """An old owner, and the last key whose data have been pulled from it."""

    after: str
    done: bool
    failures: int = 0
    """The number of failures since its last answer."""
    examined: int = 0
    total: int = 0
    """How many of its records it has examined, and how many it has; 0: not known."""


class Sources:
    """The old owners in the move of `epoch`, `by_name`. Each examines `page_keys` keys for one answer."""

    def __init__(self, node: NodeContext, epoch: int, by_name: dict[str, Source], page_keys: int) -> None:
        self.by_name = by_name
        self._node = node
        self._epoch = epoch
        self._page_keys = page_keys

    def is_doubtful(self, name: str) -> bool:
        return self.by_name[name].failures > 0 or not self._node.alive(name)

    def doubt(self, names: Iterable[str]) -> None:
        """Notes that these have failed to answer."""
        for name in names:
            self.by_name[name].failures = max(self.by_name[name].failures, 1)

    def find_silent(self) -> Procedure[None]:
        responses = yield from run_all([self._responds(name) for name in self.by_name])
        self.doubt([name for name, responds in zip(self.by_name, responses, strict=True) if not responds])

    def page(self, name: str, after: str, families: Families) -> Procedure[Pulled | None]:
        """The page after the key `after`; None if there is no answer."""
        source, page = self.by_name[name], None
        if not source.failures or (yield from self._responds(name)):
            question = Pull(self._node.next_rid(), self._epoch, after, self._page_keys, families)
            page = yield from ask(name, question, ATTEMPT_NANOS + allowance_nanos(RECORD_BYTES_MAX))
        if not isinstance(page, Pulled):
            source.failures += 1
            return None
        source.failures, source.total = 0, page.total
        return page

    def _responds(self, name: str) -> Procedure[bool]:
        """Asks for an empty page, which finds a silent node without waiting as long as a large page may
        take."""
        question = Pull(self._node.next_rid(), self._epoch, LAST_KEY, 1)
        return (yield from ask(name, question, ATTEMPT_NANOS)) is not None
