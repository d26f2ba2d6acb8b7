"""The explanation of a lock with two holders, compared with what a simulated lock did."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from random import Random

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.locks import Locks
from stormcellar.checkers.models import Mutex
from stormcellar.checkers.verdict import Status

LOCK = "lock2"


@dataclass
class LeasedLock:
    """A lock that frees itself `lease_ns` after it was granted, without its holder's knowledge. `held`: the
    true times between grant and release of each client."""

    lease_ns: float
    free_at: float = 0
    owner: str = ""
    held: dict[str, list[list[float]]] = field(default_factory=dict)

    def acquire(self, client: str, now: int) -> bool:
        if self.owner and now < self.free_at:
            return False
        self.owner, self.free_at = client, now + self.lease_ns
        self.held.setdefault(client, []).append([now, inf])
        return True

    def release(self, client: str, now: int) -> None:
        if self.owner == client:
            self.owner = ""
        self.held[client][-1][1] = now

    def is_held_by(self, client: str, since: float, until: float) -> bool:
        return any(begin <= since and until <= end for begin, end in self.held.get(client, []))


def recorded(lock: LeasedLock, seed: int, clients: int = 4, steps: int = 120) -> list[Op]:
    """Clients that acquire and release. Requests take effect at a random time between their two events."""
    random = Random(seed)
    events, holding, now = [], set[int](), 0
    agenda = [(random.randrange(1, 50), "invoke", client) for client in range(clients)]
    for _ in range(steps):
        now, what, client = min(agenda)
        agenda.remove((now, what, client))
        f, name, node = "release" if client in holding else "acquire", str(client), f"n{client}"
        kind = "ok"
        if what == "invoke":
            kind = "invoke"
            agenda.append((now + random.randrange(1, 20), "effect", client))
        elif what == "effect":
            if f == "release":
                lock.release(name, now)
            granted = f == "release" or lock.acquire(name, now)
            agenda.append((now + random.randrange(1, 20), "ok" if granted else "fail", client))
            continue
        else:
            kind = what
            if what == "ok":
                holding ^= {client}
            agenda.append((now + random.randrange(1, 200), "invoke", client))
        events.append(Op(len(events), now, client, kind, f, LOCK, name, node=node))  # type: ignore[arg-type]
    return events


@pytest.mark.slow
@pytest.mark.parametrize("checker", [Locks(), Linearizable(Mutex())], ids=["owners", "mutex"])
def test_two_holders_are_true(checker: Locks | Linearizable) -> None:
    found = 0
    for seed in range(300):
        lock = LeasedLock(lease_ns=100)
        verdict = checker.check(recorded(lock, seed))
        if verdict.status is not Status.INVALID or verdict.details.get("anomaly") != "two holders":
            continue
        found += 1
        details = verdict.details
        one, other = (str(each["process"]) for each in details["holders"])
        until = inf if details["until_ns"] is None else details["until_ns"]
        assert one != other
        assert details["since_ns"] < until
        assert lock.is_held_by(one, details["since_ns"], until)
        assert lock.is_held_by(other, details["since_ns"], until)
        assert {each["node"] for each in details["holders"]} == {f"n{one}", f"n{other}"}
        assert verdict.summary.startswith(f"n{one} and n{other} both held {LOCK} ")
    assert found > 100


def test_lock_without_expiry_is_valid() -> None:
    for seed in range(100):
        assert Locks().check(recorded(LeasedLock(inf), seed)).status is Status.VALID


def test_clients_are_named_at_one_node() -> None:
    history = [
        Op(i, i * 10**6, process, kind, "acquire", LOCK, str(process), node="n1")  # type: ignore[arg-type]
        for i, (process, kind) in enumerate([(1, "invoke"), (1, "ok"), (2, "invoke"), (2, "ok")])
    ]
    verdict = Locks().check(history)
    assert [each["value"] for each in verdict.details["holders"]] == ["1", "2"]
    assert verdict.details["until_ns"] is None
    assert verdict.summary == f"clients 1 and 2 both held {LOCK} from 0.003 s on"


def test_failed_release_is_named() -> None:
    steps = [("acquire", 1, "ok"), ("release", 1, "fail"), ("acquire", 2, "ok")]
    history = []
    for f, process, kind in steps:
        for each in ("invoke", kind):
            error = "n1 is down" if each == "fail" else None
            history.append(Op(len(history), len(history), process, each, f, LOCK, str(process), error))  # type: ignore[arg-type]
    verdict = Locks().check(history)
    assert verdict.details["anomaly"] == "two holders"
    assert "n1 is down" in verdict.summary
