"""Moves money between accounts on different shards: without a transaction, by
two-phase commit, by a commit through consensus, and as a saga. Meanwhile a
coordinator or a shard crashes, or the network is partitioned. Shows when to use
which. The simulation is reproducible by its seed.

A shard is an account with its replicas, and crashes when most of them do. No
account may hold more than 30. The four ways of a transfer:

none                 takes the money from one account, then adds it to the other;
                     gives up after an error
two-phase, consensus one transaction of the store, committed in this way
saga                 as none, but each step is recorded in its account, and
                     repeated until it is done. If the target is full, another
                     operation returns the money: the compensation
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace
from rich.console import RenderableType

from stormcellar.checkers.bank import Bank
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.verdict import Checker, Verdict
from stormcellar.harness.commands.demos.base import Claim
from stormcellar.harness.commands.demos.runs import DemoOfRuns, Part, details_of
from stormcellar.harness.commands.demos.table import Row, Rows, legend, served, table
from stormcellar.harness.core.generators import phases, time_limit
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator
from stormcellar.harness.core.generators.seeded import mix64
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.workload import Steps, Workload
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.store.core.messages import DEFINITE
from stormcellar.store.core.ownership.layout import Placement, first_layout

Way = Literal["none", "two-phase", "consensus", "saga"]
COORDINATOR: Final = "n1"
BALANCE: Final = 20
"""Of an account that has no value yet."""
LIMIT: Final = 30
ATTEMPTS: Final = 10
SAGAS_S: Final = 30.0
"""The time for unfinished sagas after all faults."""


class Orders(Struct, frozen=True):
    """Transfers, reads of all balances, and questions for the transactions in doubt. `again`: the unfinished
    sagas, whose next steps any client may take. `closes`: there are no new operations.

    Right before a fault only `COORDINATOR` gets transfers, so that its crash interrupts some."""

    accounts: tuple[str, ...]
    seed: int
    repeats: bool
    closes: bool = False
    count: int = 0
    again: tuple[Op, ...] = ()
    asked: Mapping[int | str, Op] = {}

    def op(self, ctx: Context) -> Answer:
        free = [thread for thread in ctx.free if not ctx.rush or ctx.node_of(thread) == COORDINATOR]
        if not free:
            return PENDING
        draw = mix64(self.seed, self.count)
        process = ctx.processes[free[0]]
        if self.closes and not self.again:
            return PENDING if self.asked else None
        if self.again and (self.closes or draw >> 63):
            op, again = self.again[0], self.again[1:]
        else:
            op, again = self._new(draw, ctx.rush), self.again
        asked = {**self.asked, process: op}
        rest = replace(self, count=self.count + 1, again=again, asked=asked)
        return replace(op, time=ctx.time, process=process), rest

    def _new(self, draw: int, rush: bool) -> Op:
        if (kind := (draw >> 32) % 16) < 4 and not rush:
            return Op(f="status" if kind else "read")
        source = draw % len(self.accounts)
        target = (source + 1 + (draw >> 16) % (len(self.accounts) - 1)) % len(self.accounts)
        value = {"id": self.count, "from": self.accounts[source], "to": self.accounts[target]}
        return Op(f="transfer", value={**value, "amount": 1 + (draw >> 24) % 5})

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke" or event.process not in self.asked:
            return self
        asked = dict(self.asked)
        op = asked.pop(event.process)
        following = next_step(op, event) if self.repeats else None
        return replace(self, asked=asked, again=(*self.again, *[following] * (following is not None)))


def next_step(op: Op, completion: Op) -> Op | None:
    """The operation that continues the saga of `op`; None if it has ended."""
    if op.f not in ("transfer", "refund"):
        return None
    if completion.type != "ok":
        return op
    return replace(op, f="refund") if op.f == "transfer" and completion.value["refused"] else None


class Balances(Bank):
    """Judges the reads of all balances."""

    def __init__(self, accounts: int) -> None:
        super().__init__(total=accounts * BALANCE)

    def check(self, history: list[Op]) -> Verdict:
        return super().check([op for op in history if op.f in ("read", "transfer")])


class Transfers(Workload):
    name = "bank"
    level = "linearizable"

    def __init__(self, way: Way, accounts: Sequence[str]) -> None:
        self._way = way
        self._accounts = tuple(accounts)

    def generator(self, seed: int) -> Generator:
        return Orders(self._accounts, seed, self._way == "saga")

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Ends all sagas, then reads the balances."""
        steps = {op.value["id"]: op for op in history if op.f in ("transfer", "refund")}
        following = [next_step(Op(f=op.f, value=op.value), op) for op in steps.values()]
        again = tuple([op for op in following if op is not None]) if self._way == "saga" else ()
        sagas = Orders(self._accounts, 0, True, closes=True, again=again)
        return phases(time_limit(SAGAS_S, sagas), AskAll([Op(f="read")]))

    def keys(self, op: Op) -> tuple[str, ...]:
        if op.f == "status":
            return ()
        return self._accounts if op.f == "read" else (op.value["from"], op.value["to"])

    def is_read_only(self, op: Op) -> bool:
        return op.f in ("read", "status")

    def steps(self, op: Op) -> Steps:
        if op.f == "status":
            return (yield Call("status", None))["transactions_in_doubt"]
        if op.f == "read":
            found = yield Call("txn", None, ([["r", account, None] for account in self._accounts],))
            return {account: _split(value)[0] for _, account, value in found}
        source, target, amount = op.value["from"], op.value["to"], op.value["amount"]
        name = str(op.value["id"]) if self._way == "saga" else ""
        refused = False
        if self._way in ("two-phase", "consensus"):
            refused = not (yield from self._transacted(source, target, amount))
        elif op.f != "refund" and (yield from _changed(source, -amount, "d" + name)):
            refused = not (yield from _changed(target, amount, "c" + name))
        if op.f == "refund" or (refused and self._way == "none"):
            yield from _changed(source, amount, "r" + name, limit=None)
        return {**op.value, "refused": refused}

    def _transacted(self, source: str, target: str, amount: int) -> Steps:
        for left in reversed(range(ATTEMPTS)):
            found = yield Call("txn", None, ([["r", source, None], ["r", target, None]],))
            old = [value for *_, value in found]
            new = [_split(old[0])[0] - amount, _split(old[1])[0] + amount]
            if new[0] < 0 or new[1] > LIMIT:
                return False
            conditions = [["expect", source, old[0]], ["expect", target, old[1]]]
            writes = [["w", source, new[0]], ["w", target, new[1]]]
            try:
                yield Call("txn", None, ([*conditions, *writes], self._way))
                return True
            except Refused:
                if not left:
                    raise
        return False

    def checkers(self) -> list[Checker]:
        return [Balances(len(self._accounts))]


def _changed(account: str, amount: int, name: str, limit: int | None = LIMIT) -> Steps:
    """Adds `amount`, once for each name with a number. False: the account does not allow it."""
    for left in reversed(range(ATTEMPTS)):
        held = yield Call("read", account)
        balance, names = _split(held)
        if name in names:
            return True
        if balance + amount < 0 or (limit is not None and amount > 0 and balance + amount > limit):
            return False
        known = [*names, name] if len(name) > 1 else names
        try:
            yield Call("cas", account, (held, " ".join([str(balance + amount), *known])))
            return True
        except Refused:
            if not left:
                raise
    return False


def _split(held: bytes | None) -> tuple[int, list[str]]:
    """The balance, and the names of the steps that are done."""
    balance, *names = held.decode().split() if held else [str(BALANCE)]
    return int(balance), names


NODES: Final = 7
ACCOUNTS: Final = 12
CLIENTS: Final = 21
FAULTS_S: Final = 12.0
WAYS: Final = {
    "none": ("No transaction", "Use it only if that is acceptable"),
    "two-phase": ("Two-phase commit", "Use it if a crashed coordinator returns quickly"),
    "consensus": ("Consensus commit", "It is the best choice within one store"),
    "saga": ("Saga", "Use it for steps that span several systems"),
}
"""The name of each way, and when to use it."""
LEGEND: Final = """\
missing: money that is lost at the end; negative if there is too much; ? if nobody could read it
wrong reads: reads of all balances whose total differs from the initial total
refused, unknown: transfers that had no effect, and transfers whose outcome is unknown
in doubt: transactions without a known outcome for 0.5 s, or sagas that an error interrupted
longest: the longest time that one of them stayed in doubt
refunds: compensations of sagas; failed ones are repeated
"""


def accounts_of(nodes: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """Accounts on different shards, each with its replicas. None is on the coordinator."""
    placement = Placement(first_layout(nodes, 3))
    chosen: dict[tuple[str, ...], str] = {}
    for name in [f"account{number}" for number in range(1, 100)]:
        (replicas,) = placement.replicas(name)
        if COORDINATOR not in replicas and len(chosen) < ACCOUNTS:
            chosen.setdefault(replicas, name)
    return {name: replicas for replicas, name in chosen.items()}


def parts() -> Iterator[Part]:
    shard = next(iter(accounts_of(node_names(NODES)).values()))
    faults = (f"kill:{COORDINATOR}", f"kill:{'+'.join(sorted(shard[:2]))}", "partition:halves")
    for trouble, fault in zip(("coordinator", "participant", "partition"), faults, strict=True):
        for way in WAYS:
            yield Part(f"{way}-{trouble}", {"trouble": trouble, "way": way}, {"faults": (fault,)})


def workload(labels: Row, plan: Plan) -> Transfers:
    return Transfers(labels["way"], tuple(accounts_of(plan.nodes)))


def measure(labels: Row, run: RunSummary) -> list[Row]:
    """The figures of `LEGEND`. `effects`: injections that took effect."""
    by_f: defaultdict[str, list[OpPair]] = defaultdict(list)
    for operation in pair(run.history):
        by_f[operation.f].append(operation)
    refunds = by_f["refund"]
    transfers = [op for op in by_f["transfer"] if op.outcome != "fail" or op.error in DEFINITE]
    """Those that reached a node."""
    answers = [status.answer for status in by_f["status"] if status.outcome == "ok"]
    is_saga = labels["way"] == "saga"
    in_doubt_s = saga_times([*transfers, *refunds]) if is_saga else doubt_times(answers)
    locked = [len({key for transaction in answer for key in transaction["keys"]}) for answer in answers]
    bank = details_of(run, Balances)
    row = {
        "transfers": served(transfers),
        "refused": sum(transfer.outcome == "fail" for transfer in transfers),
        "unknown": sum(transfer.outcome == "info" for transfer in transfers),
        "missing": ACCOUNTS * BALANCE - bank["totals"][-1] if bank["totals"] else None,
        "reads": bank["reads"],
        "intermediate": bank["wrong"],
        "in_doubt": len(in_doubt_s),
        "in_doubt_s": round(max(in_doubt_s.values(), default=0.0), 3),
        "locked": 0 if is_saga else max(locked, default=0),
        "compensations": len({refund.invoke.value["id"] for refund in refunds if refund.outcome == "ok"}),
        "failed_compensations": sum(refund.outcome != "ok" for refund in refunds),
        "effects": sum(bool(entry.observed) for entry in run.entries),
    }
    return [row]


def doubt_times(answers: Sequence[Sequence[dict[str, Any]]]) -> dict[Any, float]:
    """The greatest age of each transaction in doubt, in seconds, as the nodes reported it."""
    ages = sorted([(read["age_ms"] / 1000, read["transaction"]) for answer in answers for read in answer])
    return {transaction: age_s for age_s, transaction in ages}


def saga_times(steps: Sequence[OpPair]) -> dict[Any, float]:
    """The duration in seconds of each saga with a failed step."""
    sagas: defaultdict[int, list[OpPair]] = defaultdict(list)
    for step in steps:
        sagas[step.invoke.value["id"]].append(step)
    return {
        name: (max((step.completion or step.invoke).time for step in saga) - saga[0].invoke.time) / 1e9
        for name, saga in sagas.items()
        if any(step.outcome != "ok" for step in saga)
    }


def money(rows: Rows) -> str:
    wrong = [abs(row["missing"] or 0) for row in rows if row["missing"] != 0]
    return f"{sum(wrong)} lost or created in {len(wrong)} of {len(rows)} runs" if wrong else "money conserved"


def show(rows: Rows) -> Iterator[RenderableType]:
    for way, own in rows.by("way").items():
        name, advice = WAYS[way]
        doubt_s = own.where(trouble="coordinator")[0]["in_doubt_s"]
        yield f"{name}: {money(own)}. {advice}."
        answered, wrong = own.ratio("transfers.served", "transfers.asked"), own.ratio("intermediate", "reads")
        yield f"  {answered} transfers were served, and {wrong} reads saw a wrong total."
        yield f"  A crash of the coordinator left transfers in doubt for up to {doubt_s:.1f} s."
    yield ""
    transfers = "served=transfers.percent p50_ms=transfers.p50_ms:.0f refused unknown"
    title = (
        f"{CLIENTS} clients, {ACCOUNTS} accounts and {NODES} nodes; {FAULTS_S:g} s with faults in each row"
    )
    yield table(title, rows, "trouble way", f"missing wrong_reads=intermediate reads {transfers}")
    doubt = "in_doubt longest_s=in_doubt_s:.1f keys_locked=locked refunds=compensations"
    yield table("In doubt, and refunds", rows, "trouble way", f"{doubt} failed_refunds=failed_compensations")
    yield legend(LEGEND)


def claims(rows: Rows) -> Iterator[Claim]:
    ways = rows.by("way")
    atomic = rows.where(way=("two-phase", "consensus"))
    least = min(rows.column("effects"))
    yield Claim("the fault took effect in every run", f"at least {least} times", least > 0)
    none = ways["none"]
    yield Claim("without a transaction money is lost or created", money(none), any(none.column("missing")))
    for way in ("two-phase", "consensus", "saga"):
        conserved = {*ways[way].column("missing")} == {0}
        yield Claim(f"{WAYS[way][0].lower()} conserves money", money(ways[way]), conserved)
    yield atomic.none("no read sees half of a transaction", "intermediate", "reads")
    yield ways["saga"].some("reads see money in transit in a saga", "intermediate", "reads")
    long_s, short_s = atomic.where(trouble="coordinator").column("in_doubt_s")
    yield Claim(
        "a dead coordinator leaves two-phase commits in doubt for longer than those by consensus",
        f"{long_s:.1f} against {short_s:.1f} s",
        long_s > short_s,
    )
    yield ways["saga"].some(
        "sagas return money that the target does not take", "compensations", "transfers.asked"
    )


DEMO: Final = DemoOfRuns(
    "transactions",
    "two-phase commit, consensus commit and sagas",
    __doc__,
    NODES,
    {
        "workload": Transfers.name,
        "time_limit_s": FAULTS_S,
        "concurrency": CLIENTS,
        "rate": 40.0,
        "fault_interval_s": 6.0,
    },
    [*parts()],
    workload,
    measure,
    show,
    claims,
)
