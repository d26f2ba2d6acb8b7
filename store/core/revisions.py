"""Raises the revisions of all keys, so that a restored cluster does not repeat those of the lost one.

A revision is a ballot counter (`Proposer.revision`). So it is enough that a majority of each key's replicas
raises its floor, which is a promise for all keys. A replica does that when it is asked to `Settle` a deleted
register of which it has no record.

A node that is cut off meanwhile may still give one low revision to a key that it has written just before,
because its first proposal can be adopted. So a dump is loaded before clients use the cluster.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from stormcellar.store.core.component import RequestContext, no_layout
from stormcellar.store.core.data.scan import covers
from stormcellar.store.core.messages import RESERVED, Done, Failed, Response, Settle, Settled
from stormcellar.store.core.options import MS
from stormcellar.store.core.procedure import Ask, Group, Linger, Procedure, Sleep, of_type

NO_KEY: Final = RESERVED + "revisions"
"""A key that is never written."""
ABOVE_MAX: Final = 1 << 53
"""JSON numbers are exact up to here, and ballots have room to grow."""
ANSWER_NANOS: Final = 500 * MS
AGAIN_NANOS: Final = 50 * MS


def raise_revisions(c: RequestContext, arguments: Mapping[str, str]) -> Procedure[Response]:
    """Makes every later write get a revision that is higher than the argument `above`."""
    above = arguments.get("above", "")
    if arguments.keys() != {"above"} or not re.fullmatch("[0-9]{1,16}", above) or int(above) > ABOVE_MAX:
        text = f"revisions can be raised above a number from 0 to {ABOVE_MAX}, not {dict(arguments)!r:.100}"
        return Failed(c.request_id, "bad-request", text)
    if not c.node.epoch:
        return no_layout(c.request_id)
    while not c.late():
        place = c.node.placement
        question = Settle(c.node.next_rid(), place.epoch, (), False, ((NO_KEY, (int(above) + 1, "-")),))
        answers = yield Ask((Group(place.names, 1),), question, timeout_nanos=ANSWER_NANOS)
        answers += yield Linger(ANSWER_NANOS)
        if covers(place, "", [peer for peer, answer in of_type(answers, Settled) if answer.held == (True,)]):
            return Done(c.request_id, f"later revisions are above {above}")
        yield Sleep(AGAIN_NANOS)
    return Failed(
        c.request_id, "unavailable", "raising the revisions needs a majority of each key's replicas"
    )
