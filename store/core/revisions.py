"""Raises the revisions of all keys, so that a restored cluster does not repeat those of the lost one.

A revision is a ballot counter (`Proposer.revision`). So it is enough that a majority of each key's replicas
raises its floor, which is a promise for all keys. A replica does that when it is asked to `Settle` a deleted
register of which it has no record.

A node that is cut off meanwhile may still give one low revision to a key that it has written just before,
because its first proposal can be adopted. So a dump is loaded before clients use the cluster.

The limits of a raise move with the time, which grows faster than any revision. A fixed limit would not do,
because a cluster that had been raised to it would write dumps that lie above it.

*Why revisions grow.* A write's revision is at least as high as the counter of the ballot that has prepared
the state. Every replica that accepts the write also promises the proposer's next ballot, whose counter is
higher. Any later change has to outbid one of these promises, so its counter, and with it its revision, is
higher again. A transaction puts the revision into its lock, so readers see the same one before and after
the key is released.

The highest revision in a dump would not be enough, because the lost cluster continued to give out tokens
after the dump. So a load raises the floor to the time in microseconds. In case a clock is wrong, a dump also
records its own time and the bound at that time, and the load never goes below that bound plus the time since
then.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from stormcellar.store.core.component import RequestContext, no_layout
from stormcellar.store.core.data.scan import covers
from stormcellar.store.core.messages import RESERVED, Admin, Done, Failed, Response, Settle, Settled
from stormcellar.store.core.options import MS
from stormcellar.store.core.procedure import Ask, Group, Linger, Procedure, Sleep, of_type

NO_KEY: Final = RESERVED + "revisions"
"""A key that is never written."""
ABOVE_MAX: Final = 1 << 53
"""How far revisions can be raised beyond the time in microseconds. Earlier releases allowed a raise to this
number, so their dumps fit, and it is a thousandth of the largest revision that a dump may have."""
ORDINARY_US: Final = 365 * 86_400 * 1_000_000
"""How far beyond the time any client may raise them, which allows for wrong clocks."""
ANSWER_NANOS: Final = 500 * MS
AGAIN_NANOS: Final = 50 * MS


def _above(arguments: Mapping[str, str]) -> int | None:
    is_valid = arguments.keys() == {"above"} and re.fullmatch("[0-9]{1,19}", arguments["above"])
    return int(arguments["above"]) if is_valid else None


def is_ordinary_raise(request: Admin, now_us: int) -> bool:
    """Whether this is what the load of a usual dump asks for, which needs no operator."""
    return request.action == "revisions" and (_above(request.arguments) or 0) <= now_us + ORDINARY_US


def raise_revisions(c: RequestContext, arguments: Mapping[str, str]) -> Procedure[Response]:
    """Makes every later write get a revision that is higher than the argument `above`."""
    above, most = _above(arguments), ABOVE_MAX + c.node.wall // 1_000
    if above is None or above > most:
        text = f"revisions can be raised above a number from 0 to {most}, not {dict(arguments)!r:.100}"
        return Failed(c.request_id, "bad-request", text)
    if not c.node.epoch:
        return no_layout(c.request_id)
    while not c.late():
        place = c.node.placement
        question = Settle(c.node.next_rid(), place.epoch, (), False, ((NO_KEY, (above + 1, "-")),))
        answers = yield Ask((Group(place.names, 1),), question, timeout_nanos=ANSWER_NANOS)
        answers += yield Linger(ANSWER_NANOS)
        if covers(place, "", [peer for peer, answer in of_type(answers, Settled) if answer.held == (True,)]):
            return Done(c.request_id, f"later revisions are above {above}")
        yield Sleep(AGAIN_NANOS)
    return Failed(
        c.request_id, "unavailable", "raising the revisions needs a majority of each key's replicas"
    )
