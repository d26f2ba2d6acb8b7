"""The cluster's time: the median of the owners' wall clocks.

Whether a record is older than the tombstones' grace must not depend on one node's clock: a machine without a
battery for its clock starts at the time at which it stopped. An estimate is enough for such long times. A
lease needs bounds that also hold when messages are late.

A node learns the clocks of the others from the responses to its pings. Suppose that it sends a ping at *s*,
and gets the response at *r*, which says that the peer's clock showed *w*. It cannot tell when between *s* and
*r* that was. So at a later moment *t*, all it knows is this interval:

    w + (t - r)  <=  the peer's clock  <=  w + (t - s)

The interval is as wide as the round trip, so a late message makes it wider, but never wrong (Cristian's
method). Three details keep it true:

- The number of a ping is never used again, not even after a restart. So an old response cannot pass for a
  quick one.
- The interval grows by 200 ppm on each side, because right clocks drift that much at most. An old reading
  therefore stays valid, also that of a node that has crashed since, and only becomes less useful.
- The node measures `t - r` by whichever of its two clocks shows less, and `t - s` by whichever shows more.
  Its monotonic clock may have stood still while its machine was suspended, and its wall clock may have been
  set.

*Earliest* is the highest time that a majority of all clocks has certainly reached, and *latest* is the lowest
time that a majority has certainly not passed.

Any majority contains a right clock, so the true time lies between the two. If all three clocks of a cluster
are known, both bounds are close to the median, whatever the wrong clock shows. If only two are known and one
of them is a year ahead, the bounds are a year apart, because nothing says which of the two is right.

A response also carries its sender's bounds, and a node whose own are wide uses the narrowest that it has.
That helps a node that restarts with a wrong clock while a third node is down, because the second one still
remembers the third. Bounds are only passed on first-hand, so an error cannot circulate.
"""

from __future__ import annotations

from collections.abc import Collection
from statistics import median_high, median_low
from typing import Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NEVER, NodeContext
from stormcellar.store.core.messages import Ping, Pong
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Placement

ASK_NANOS: Final = 1 * SECOND
"""The minimum interval between requests for unknown clocks."""
REFRESH_NANOS: Final = 100 * MS
"""The minimum interval between requests for all clocks."""
PRECISE_NANOS: Final = 250 * MS
"""The time counts as known if its bounds are at most this far apart."""
DRIFT_ONE_IN: Final = 5_000
"""A right clock gains or loses at most 200 ppm."""
PINGS_MAX: Final = 1_000
"""The most pings whose times are remembered."""


class Moment(NamedTuple):
    """A time by the monotonic and by the wall clock. The first may stand still while a machine is suspended,
    and the second may be set, so the time since then lies between what the two show."""

    now: int
    wall: int


class Bounds(NamedTuple):
    """A wall-clock time in ns that is not known exactly."""

    earliest: int
    latest: int

    @property
    def width(self) -> int:
        return self.latest - self.earliest


UNKNOWN: Final = Bounds(-NEVER, NEVER)


class Reading(NamedTuple):
    """A peer's clock showed `wall` at some moment between `asked` (None: not known) and `received`. At that
    moment, the peer's bounds of the cluster's time were `reported`."""

    asked: Moment | None
    received: Moment
    wall: int
    reported: Bounds | None = None


class Clocks:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._readings: dict[str, Reading] = {}
        self._pings: dict[int, Moment] = {}
        self._asked_at = -ASK_NANOS

    # Reading the peers' clocks -----------------------------------------------------------------------

    def ping_number(self) -> int:
        """The number for a ping that is about to be sent. It has never been used, so that a response to a
        ping from before a restart cannot pass for a quick one."""
        number = self._node.next_rid()
        self._pings[number] = Moment(self._node.now, self._node.wall)
        if len(self._pings) > PINGS_MAX:
            del self._pings[next(iter(self._pings))]
        return number

    def ponged(self, peer: str, pong: Pong) -> None:
        """Keeps the response to the latest ping."""
        asked, held = self._pings.get(pong.seq), self._readings.get(peer)
        if held is None or held.asked is None or (asked is not None and asked.now >= held.asked.now):
            reported = None if pong.bounds_ms is None else Bounds(*[ms * MS for ms in pong.bounds_ms])
            self.observe(peer, pong.wall_ms, asked, reported)

    def observe(
        self, peer: str, wall_ms: int, asked: Moment | None = None, reported: Bounds | None = None
    ) -> None:
        """`wall_ms` is 0 if the peer's release does not send it."""
        if wall_ms:
            received = Moment(self._node.now, self._node.wall)
            self._readings[peer] = Reading(asked, received, wall_ms * MS, reported)

    def refresh(self) -> None:
        """Asks the other owners for their clocks, unless that has just been done."""
        self._ask(self._others(self._node.placement), REFRESH_NANOS)

    def _ask(self, peers: Collection[str], interval_nanos: int) -> None:
        if self._node.now - self._asked_at >= interval_nanos:
            sometimes("the clocks of a majority were unknown")
            self._asked_at, number = self._node.now, self.ping_number()
            for name in peers:
                self._node.send(name, Ping(number, self._node.epoch, ()))

    def _others(self, place: Placement) -> Collection[str]:
        """The other owners; without a layout, all nodes that this one has heard from."""
        return [name for name in place.names if name != self._node.name] if place.epoch else self._readings

    # Estimates ---------------------------------------------------------------------------------------

    def wall(self, place: Placement | None = None) -> int:
        """The median of the known clocks of the owners in `place`, by default the present ones, and of this
        node, in ns; of two, the later."""
        return median_high(self._known(place or self._node.placement))

    def _known(self, place: Placement) -> list[int]:
        node = self._node
        return [node.wall, *[each.wall + node.now - each.received.now for each in self._read(place)]]

    def _read(self, place: Placement) -> list[Reading]:
        return [self._readings[name] for name in self._others(place) if name in self._readings]

    def for_events(self) -> int | None:
        """As `agreed`, but of two clocks the earlier one. The times of a stream never go back, so a time
        that is too late would be passed on to all later events, whereas one that is too early is not."""
        return None if self.agreed() is None else median_low(self._known(self._node.placement))

    def agreed(self) -> int | None:
        """As `wall`, if the clocks of a majority are known. If not, None, and the others are asked for
        theirs."""
        others = self._others(self._node.placement)
        unknown = [name for name in others if name not in self._readings]
        if 2 * len(unknown) < len(others) + 1:
            return self.wall()
        self._ask(unknown, ASK_NANOS)
        return None

    # Bounds ------------------------------------------------------------------------------------------

    def bounds(self) -> Bounds:
        """A majority of the clocks has certainly reached `earliest`, and a majority has certainly not passed
        `latest`. If this node's own readings leave much doubt, it uses narrower bounds from a peer."""
        own = self._own_bounds()
        if own.width <= PRECISE_NANOS:
            return own
        readings = self._read(self._node.placement)
        of_peers = [self._by_now(each.reported, each) for each in readings if each.reported is not None]
        return min([own, *of_peers], key=lambda bounds: bounds.width)

    def report_ms(self) -> tuple[int, int] | None:
        """The value for `Pong.bounds_ms`. It never comes from a peer's report, because an error would then be
        passed around for ever."""
        own = self._own_bounds() if self._node.epoch else UNKNOWN
        return (own.earliest // MS, own.latest // MS + 1) if 0 < own.earliest <= own.latest < NEVER else None

    def _own_bounds(self) -> Bounds:
        place, wall = self._node.placement, self._node.wall
        majority = (len(place.names) + (self._node.name not in place.names)) // 2 + 1
        if len(self._readings) + 1 < majority or len(readings := self._read(place)) + 1 < majority:
            return UNKNOWN
        clocks = [self._by_now(Bounds(each.wall, each.wall + MS), each) for each in readings]
        earliest, latest = map(sorted, zip(Bounds(wall, wall), *clocks, strict=True))
        return Bounds(earliest[-majority], latest[majority - 1])

    def _by_now(self, then: Bounds, reading: Reading) -> Bounds:
        """The present bounds of a time that was within `then` at the moment of the `reading`."""
        least = max(min(self._since(reading.received)), 0)
        earliest = then.earliest + least - least // DRIFT_ONE_IN
        if reading.asked is None:
            return Bounds(earliest, NEVER)
        most = max(self._since(reading.asked))
        return Bounds(earliest, then.latest + most + most // DRIFT_ONE_IN)

    def _since(self, moment: Moment) -> tuple[int, int]:
        return self._node.now - moment.now, self._node.wall - moment.wall
