"""Compares the latency and the stale reads of each level for clients in three
regions (Frankfurt, Virginia, Sydney: 90, 200 and 260 ms apart) without any
fault, with replicas in every region, in two or in one.

Without a partition, consistency costs latency (PACELC, Abadi 2012). Delays
between nodes are real, or simulated on a simulated cluster. A client without a
node in its region waits for the round trip between two requests, and the delay
is added to the recorded times.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import eq
from typing import ClassVar, Final, NamedTuple

from msgspec.structs import replace
from rich.console import RenderableType

from stormcellar.checkers.convergence import Convergence
from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.staleness import stale_reads
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.commands.demos.base import Claim, DemoError
from stormcellar.harness.commands.demos.runs import DemoOfRuns, OnSchedule, Part
from stormcellar.harness.commands.demos.table import Row, Rows, served, table
from stormcellar.harness.core.generators import any_of, on_threads, once, sequence, sleep
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import fork, mix64
from stormcellar.harness.core.interfaces.cluster import Distances, Evidence
from stormcellar.harness.core.interfaces.fault import Effect
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.systems.store import Store
from stormcellar.workloads.kv import KvWorkload
from stormcellar.workloads.level_workload import quorums_overlap

REGIONS: Final = ("eu", "us", "ap")
ROUND_TRIPS_MS: Final = {("eu", "us"): 90, ("us", "ap"): 200, ("eu", "ap"): 260}
"""Approximate values between data centres in Frankfurt, Virginia and Sydney."""
CLIENTS: Final = 3
"""The number of clients in each region."""
ROUNDS: Final = 15
"""Rounds of each client, with a write and three reads."""
READS: Final = 3
KEYS: Final = len(REGIONS) * CLIENTS
"""One key for the writes of each client."""
MS: Final = 1_000_000
START_NS: Final = 4_000 * MS
"""The start of the clients, after the delays are in place."""
PAUSE_NS: Final = 20 * MS


def round_trip_ms(one: str, other: str) -> int:
    return 0 if one == other else ROUND_TRIPS_MS.get((one, other)) or ROUND_TRIPS_MS[other, one]


def wait_ms(region: str, homes: Sequence[str], replies: int) -> int:
    """The round trip to the nearest of the replicas in `homes`, and from there to as many as must reply."""
    nearest = min(homes, key=partial(round_trip_ms, region))
    others_ms = sorted(round_trip_ms(nearest, home) for home in homes)
    return round_trip_ms(region, nearest) + others_ms[replies - 1]


class Seat(NamedTuple):
    """The place of a client: its number, its region, and the one-way delay to its node."""

    client: int
    region: str
    delay_ns: int


def seats_of(homes: Sequence[str]) -> dict[int, Seat]:
    """Seats by thread: `CLIENTS` in each region, each at the nearest node with the fewest clients. Thread i
    uses node i modulo the number of nodes."""
    taken = [0] * len(homes)
    seats: dict[int, Seat] = {}
    for region in REGIONS:
        for _ in range(CLIENTS):
            node = min(range(len(homes)), key=lambda i: (round_trip_ms(region, homes[i]), taken[i]))
            thread = node + taken[node] * len(homes)
            seats[thread] = Seat(len(seats), region, round_trip_ms(region, homes[node]) * MS // 2)
            taken[node] += 1
    return seats


def client(seat: Seat, seed: int) -> Generator:
    """Writes consecutive versions to its own key, and reads all keys, with a pause after each answer."""
    steps: list[Op | Generator] = [sleep(START_NS / 1e9)]
    for number in range(ROUNDS * (1 + READS)):
        version, is_read = divmod(number, 1 + READS)
        read = Op(f="read", key=f"k{mix64(seed, number) % KEYS}")
        write = Op(f="write", key=f"k{seat.client}", value=version + 1)
        pause_ns = 2 * seat.delay_ns + mix64(seed, -number - 1) % (2 * PAUSE_NS)
        steps += [read if is_read else write, sleep(pause_ns / 1e9)]
    return sequence(*steps)


class Clients(KvWorkload):
    """Without final reads and their checkers. `homes`: the regions of the nodes."""

    def __init__(self, homes: Sequence[str], plan: Plan) -> None:
        super().__init__(plan.level, plan.analysis_limit_s, quorums_overlap(plan.level, plan.replication))
        self._seats = seats_of(homes)

    def generator(self, seed: int) -> Generator:
        return any_of(
            *(
                on_threads(partial(eq, thread), client(seat, fork(seed, str(seat.client))))
                for thread, seat in self._seats.items()
            )
        )

    def final_generator(self, history: Sequence[Op]) -> None:
        return None

    def checkers(self) -> list[Checker]:
        last = (Convergence.name, FinalReads.name)
        return [checker for checker in super().checkers() if checker.name not in last]


class DistanceFault(Fault):
    """Delays messages between nodes by the distance of their regions. As a fault, so that a run without the
    delays is vacuous."""

    name = "distance"
    summary = "delay messages between nodes as if they were far apart"
    kinds: ClassVar = {"": FaultKind("set-apart", Effect.DEGRADED)}
    end = "bring-together"
    abilities = (Distances,)

    async def invoke(self, op: Op, cluster: Distances) -> Evidence:
        return await (cluster.bring_together() if op.f == self.end else cluster.set_apart(op.value))


def distances(homes: Sequence[str], plan: Plan) -> OnSchedule | None:
    """The delays of the whole run, if the nodes are in several regions."""
    if len(set(homes)) == 1:
        return None
    at = dict(zip(plan.nodes, homes, strict=True))
    late_ms = {
        node: {other: round_trip_ms(at[node], at[other]) / 2 for other in at if at[other] != at[node]}
        for node in at
    }
    return OnSchedule(DistanceFault(plan.nodes), once(nemesis_op("set-apart", late_ms)))


def check_delays(history: Iterable[Op]) -> None:
    """Raises `DemoError` unless the delays were measured before the first client started."""
    events = [op for op in history if op.process == NEMESIS and op.f == "set-apart"]
    for op in events:
        if op.error is not None:
            raise DemoError(f"cannot delay messages between nodes: {op.error}")
    if len(events) < 2 or events[1].time > START_NS:
        raise DemoError(f"messages between nodes were not delayed within {START_NS / 1e9:g} s")
    if not events[1].value["bit"]:
        raise DemoError(f"wrong delays between nodes: {events[1].value['detail']}")


def seen_by_clients(history: Iterable[Op], seats: Mapping[int, Seat], concurrency: int) -> list[Op]:
    """The client operations in the order of their times at the client. `node` is the client's region."""
    seen = []
    for op in history:
        if op.process != NEMESIS:
            seat = seats[int(op.process) % concurrency]
            delay_ns = -seat.delay_ns if op.type == "invoke" else seat.delay_ns
            seen.append(replace(op, time=op.time + delay_ns, node=seat.region))
    return sorted(seen, key=lambda op: op.time)


REPLICAS: Final = 3
EACH: Final = "a replica in each region"
SPREAD: Final = "one in each"
HOME: Final = "all in eu"
PLACEMENTS: Final = {SPREAD: ("eu", "us", "ap"), "two and one": ("eu", "eu", "us"), HOME: ("eu", "eu", "eu")}
"""The regions of the replicas of every key."""
LEVELS: Final = {"one": 1, "quorum": 2, "all": 3, "linearizable": 2}
"""The number of replicas that answer an operation."""
LOCAL_MS: Final = 90
"""An answer in less time came from the same region: the shortest round trip to another one."""


def measure(labels: Row, run: RunSummary) -> Iterator[Row]:
    """A row for the clients of each region. Latencies are in ms. `stale` counts reads that started after a
    newer value was acknowledged, at most `oldest_ms` earlier; `refused` all operations that were not ok;
    `distance_ms` is the round trip to the replicas that have to answer."""
    homes = PLACEMENTS[labels["placement"]]
    if len(set(homes)) > 1:
        check_delays(run.history)
    history = seen_by_clients(run.history, seats_of(homes), run.plan.concurrency)
    operations, stale = pair(history), stale_reads(history, only_acknowledged=True)
    for region in REGIONS:
        own = [operation for operation in operations if operation.node == region]
        reads, writes = (served([op for op in own if op.f == f]) for f in ("read", "write"))
        if not reads.served or not writes.served:
            raise DemoError(f"no client in {region} was answered at {labels['level']}, replicas {homes}")
        ages_ms = [1000 * (old.age_s or 0.0) for old in stale if old.read.node == region]
        yield {
            "region": region,
            "distance_ms": wait_ms(region, homes, LEVELS[labels["level"]]),
            "read_p50": reads.p50_ms,
            "read_p99": reads.p99_ms,
            "write_p50": writes.p50_ms,
            "write_p99": writes.p99_ms,
            "reads": reads.served,
            "stale": len(ages_ms),
            "oldest_ms": max(ages_ms, default=0.0),
            "refused": len(own) - reads.served - writes.served,
        }


def show(rows: Rows) -> Iterator[RenderableType]:
    yield "Median read latency by region, with a replica in each region and no partition:"
    for level, own in rows.where(placement=SPREAD).by("level").items():
        latency = ", ".join(["{region} {read_p50:.1f} ms".format_map(row) for row in own])
        oldest_ms = max(own.column("oldest_ms"))
        yield f"  {level:<12}  {latency}; {own.ratio('stale', 'reads')} stale, by up to {oldest_ms:.0f} ms"
    yield ""
    latency = "read_p50:.1f read_p99:.1f write_p50:.1f write_p99:.1f"
    yield table(
        f"Latency in ms, and stale reads (of {rows[0]['reads']} each)",
        rows,
        "placement level from=region",
        f"{latency} stale by_ms=oldest_ms:.0f not_ok=refused",
    )


def claims(rows: Rows) -> Iterator[Claim]:
    for text, placement, levels in (
        (f"{EACH}: `one` is answered in the region of the client", SPREAD, ("one",)),
        (
            f"{EACH}: `quorum` and `linearizable` wait for the nearest other region",
            SPREAD,
            ("quorum", "linearizable"),
        ),
        (f"{EACH}: `all` waits for the farthest region", SPREAD, ("all",)),
        (
            "all replicas in one region: low latency there, a round trip from other regions",
            HOME,
            ("linearizable",),
        ),
    ):
        own = rows.where(placement=placement, level=levels)
        medians = ["{level} {region} {read_p50:.0f}/{write_p50:.0f} ms".format_map(row) for row in own]
        holds = all(
            row[median] >= row["distance_ms"] > 0 or row[median] < LOCAL_MS * (row["distance_ms"] == 0)
            for row in own
            for median in ("read_p50", "write_p50")
        )
        yield Claim(text, ", ".join(medians), holds)
    one = rows.where(placement=SPREAD, level="one")
    yield one.some(f"{EACH}: `one` has stale reads", "stale", "reads")
    strong = rows.where(level=("quorum", "all", "linearizable"))
    yield strong.none("overlapping read and write quorums: no stale reads", "stale", "reads")
    others = rows.where(level=("one", "quorum", "all"))
    text = "only `linearizable` refuses operations, when proposals for one key conflict"
    yield others.none(text, "refused", "reads")


DEMO: Final = DemoOfRuns(
    "pacelc",
    "the latency price of consistency without a partition",
    __doc__,
    REPLICAS,
    {
        "workload": KvWorkload.name,
        "replication": REPLICAS,
        "faults": (),
        "time_limit_s": 300.0,
        "rate": 10_000.0,  # far above the actual one, which depends on the pauses of the clients
        "op_timeout_s": 5.0,
    },
    [
        Part(
            f"{placement}-{level}".replace(" ", "-"),
            {"placement": placement, "level": level},
            {"level": level, "concurrency": max(seats_of(homes)) + 1},
        )
        for placement, homes in PLACEMENTS.items()
        for level in LEVELS
    ],
    lambda labels, plan: Clients(PLACEMENTS[labels["placement"]], plan),
    measure,
    show,
    claims,
    lambda labels, plan: distances(PLACEMENTS[labels["placement"]], plan),
    catalog.places_of(Store()),
)
