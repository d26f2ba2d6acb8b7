"""Questions to replicas: the answers so far, and how long to wait for others before asking again.

Messages may be lost, so a question is repeated until enough replicas have answered: after 100 ms, or later if
the replicas that are needed usually take longer.

While a large request or response may still be on its way, it is not sent again, because the copies would fill
a slow link.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from stormcellar.store.core.messages import Answer, Question
from stormcellar.store.core.pages import allowance_nanos
from stormcellar.store.core.procedure import Answers, Group

PATIENCE_NANOS: Final = 100_000_000
PATIENCE_NANOS_MAX: Final = 250_000_000
LARGE_PATIENCE_NANOS: Final = 1_000_000_000
"""If the question or an answer is large, and so more likely delayed than lost."""
LARGE_ANSWER_BYTES: Final = 64 << 10
LARGE_ANSWERS_MAX: Final = 4_096
MARGIN: Final = 4
USUAL_NANOS: Final = PATIENCE_NANOS // MARGIN


class ResponseTimes:
    """For each slow peer, the time within which it gives about four of five answers.

    A few lost messages hardly change that, although their questions are answered late: a late answer raises
    the time by a quarter, and any other lowers it by a sixteenth, so one of five must be late."""

    def __init__(self) -> None:
        self._usual: dict[str, int] = {}

    def observe(self, peer: str, nanos: int) -> None:
        usual = self._usual.get(peer, USUAL_NANOS)
        if nanos > usual:
            self._usual[peer] = min(usual + (usual >> 2), PATIENCE_NANOS_MAX // MARGIN)
        elif usual > USUAL_NANOS:
            self._usual[peer] = usual - (usual >> 4)
        else:
            self._usual.pop(peer, None)

    def patience(self, groups: Iterable[Group]) -> int:
        """The time after which an answer that one of `groups` needs is probably lost."""
        if not self._usual:
            return PATIENCE_NANOS
        usual = [sorted([self._usual.get(peer, 0) for peer in peers])[:need] for peers, need in groups]
        return max([PATIENCE_NANOS, *[MARGIN * times[-1] for times in usual if times]])


class LargeAnswers:
    """The large answers that may still be on their way.

    A node that asks does not know how large the answer is, and soon repeats its question. If each repetition
    were answered, a slow link would fill up with copies."""

    def __init__(self) -> None:
        self._until: dict[tuple[str, int], int] = {}

    def note(self, peer: str, rid: int, size: int, now: int) -> None:
        """Notes that the question `rid` of `peer` is answered with `size` bytes."""
        if size > LARGE_ANSWER_BYTES:
            self._until[peer, rid] = now + allowance_nanos(size)
            if len(self._until) > LARGE_ANSWERS_MAX:
                del self._until[next(iter(self._until))]

    def is_on_its_way(self, peer: str, rid: int, now: int) -> bool:
        return now < self._until.get((peer, rid), 0)


@dataclass(slots=True, eq=False)
class OpenQuestion:
    """`by_peer`: what each peer is asked, with the same number `rid`."""

    rid: int
    by_peer: Mapping[str, Question]
    expects: type[Answer]
    groups: tuple[Group, ...]
    asked_at: int
    repeat_at: int
    silent: list[str]
    """Peers that have not answered."""
    agreed: list[str] = field(default_factory=list)
    """Peers that gave an answer of the expected type."""
    answers: Answers = field(default_factory=list)
    """Those that the procedure has not been given yet."""
    sent_at: int = 0
    """When it was last repeated."""
    timeout_at: int = 0
    """When the procedure stops waiting, unless the answers turn out to be large; 0: at its deadline."""

    def put_off(self, now: int, is_large: bool) -> None:
        """Wait as long again as the question has been open, within limits."""
        self.repeat_at = now + (
            LARGE_PATIENCE_NANOS if is_large else min(now - self.asked_at, PATIENCE_NANOS_MAX)
        )

    def has_enough(self) -> bool:
        """Whether each group has the answers that it needs, or one can no longer get them."""
        if len(self.groups) == 1:  # it has all the peers that were asked
            need = self.groups[0].need
            return len(self.agreed) >= need or len(self.agreed) + len(self.silent) < need
        enough = True
        for peers, need in self.groups:
            lack = need - sum([peer in peers for peer in self.agreed])
            if lack > sum([peer in peers for peer in self.silent]):
                return True
            enough = enough and lack <= 0
        return enough

    def take_answers(self) -> Answers:
        answers, self.answers = self.answers, []
        return answers
