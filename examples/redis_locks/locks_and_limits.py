"""Clients work under a few locks, and send requests through a limiter. `sentinels.py` has the clients."""

from collections import Counter, defaultdict
from random import Random

from stormcellar import Call, Op, Status, Verdict, Workload, numbered

LOCKS = 3
LEASE_S = 1.0
TRUSTED_S = 0.9 * LEASE_S
"""The rest of a lease is a margin for clocks that run at different rates."""
WORK_MAX_S = 0.1
CRASH_FRACTION = 0.05
LIMIT = 12
OPERATIONS_PER_USER = 40
WINDOW_S = 800 * 86_400
"""Neither a run nor a jump of a clock is that long, so each user only has one window."""
CLOCK_FAULTS = {"clock-bump": "offsets_ms", "strobe": "deltas_ms", "drift": "rates_ppm"}
"""For each, the part of its value that names the nodes."""


class LocksAndLimits(Workload):
    name = "locks-and-limits"

    def generator(self, seed):
        def operation(number):
            if number % 2:
                return Op(f="request", key=f"user{number // OPERATIONS_PER_USER}")
            random = Random(f"{seed} {number}")
            work = [round(random.uniform(0, WORK_MAX_S), 3), random.random() > CRASH_FRACTION]
            return Op(f="hold", key=f"lock{random.randrange(LOCKS)}", value=work)

        return numbered(operation)

    def steps(self, op):
        arguments = (LEASE_S, *op.value) if op.f == "hold" else (LIMIT, WINDOW_S)
        return (yield Call(op.f, op.key, arguments))

    def checkers(self):
        return [OneHolder(), WithinLimit()]


class OneHolder:
    """Nobody gets a lock while another client is entitled to it.

    A lock may expire under a slow holder, so an overlap alone is no violation. But if the release has found
    the holder's own token, the lock was that holder's all the time, whatever the clocks did. Otherwise the
    holder may only rely on its lease, which counts from its request, and only if most clocks are right."""

    name = "one-holder"

    def check(self, history):
        holds = [op for op in history if op.f == "hold" and op.type == "ok"]
        holds.sort(key=lambda op: op.value["entered_s"])
        if both := overlap(holds, until_release):
            return self.violation("held-twice", *both, "was still working under it, and later released it")
        has_leases = most_clocks_were_right(history)
        if has_leases and (both := overlap(holds, until_lease_ends)):
            return self.violation("lost-early", *both, f"could still rely on its lease of {LEASE_S:g} s")
        summary = f"{len(holds):,} locks were granted to one holder at a time"
        if not has_leases:
            summary += "; their leases were not judged, because most clocks were wrong"
        return Verdict(self.name, Status.VALID if holds else Status.VACUOUS, summary, {"held": len(holds)})

    def violation(self, kind, first, second, reason):
        summary = (
            f"{second.key} was held twice: {second.via} granted it to client {second.process} (event "
            f"{second.index}) while client {first.process}, who had it from {first.via} (event "
            f"{first.index}), {reason}"
        )
        return Verdict(self.name, Status.INVALID, summary, kinds=(kind,))


def until_release(held):
    return held["left_s"] if held["released"] else held["entered_s"]


def until_lease_ends(held):
    lease_end_s = held["asked_s"] + TRUSTED_S
    return min(lease_end_s, held["left_s"]) if held["releases"] else lease_end_s


def overlap(holds, entitled_until_s):
    """Returns two holders of which the second certainly got the lock during the time of the first.

    The second must have asked after the first had the lock. Otherwise it may have been the earlier holder,
    whose response was delayed beyond its lease."""
    entitled = defaultdict(list)
    for second in holds:
        asked_s, entered_s = second.value["asked_s"], second.value["entered_s"]
        others = [first for first in entitled[second.key] if entitled_until_s(first.value) > entered_s]
        for first in others:
            if first.value["entered_s"] < asked_s or entitled_until_s(second.value) > entered_s:
                return first, second
        entitled[second.key] = [*others, second]
    return None


def most_clocks_were_right(history):
    nodes = {op.node for op in history if op.process != "nemesis"}
    wrong = set()
    for op in history:
        if op.f in CLOCK_FAULTS and op.value:
            wrong.update(op.value.get(CLOCK_FAULTS[op.f], ()))
        elif op.f in ("clock-reset", "strobe-end", "drift-end"):
            wrong.clear()
        if wrong and 2 * len(wrong) >= len(nodes):
            return False
    return True


class WithinLimit:
    """Each request that may have happened is counted at most once, and each granted one exactly once."""

    name = "within-limit"

    def check(self, history):
        numbers, possible = defaultdict(list), Counter()
        for op in history:
            if op.f != "request":
                continue
            if op.type == "ok":
                numbers[op.key].append(op.value)
            if op.type == "invoke":
                possible[op.key] += 1
            elif op.type == "fail" or (op.type == "ok" and op.value == 0):
                possible[op.key] -= 1
        granted = {user: [number for number in own if number] for user, own in numbers.items()}
        for user, own in granted.items():
            if len(own) > LIMIT:
                return self.violation(
                    "exceeded", f"{user} was granted {len(own)} requests, of {LIMIT} allowed"
                )
        for user, own in granted.items():
            if len(set(own)) < len(own):
                return self.violation("forgotten", f"two requests of {user} got one number: {sorted(own)}")
            counted = LIMIT if 0 in numbers[user] else max(own)
            if counted > possible[user]:
                text = (
                    f"{counted} requests of {user} were counted, but only {possible[user]} can have happened"
                )
                return self.violation("overcounted", text)
        limited = sum(0 in own for own in numbers.values())
        count = sum(map(len, granted.values()))
        summary = f"{count:,} requests were granted, and {limited:,} users were stopped at their limit"
        return Verdict(self.name, Status.VALID if limited else Status.VACUOUS, summary, {"granted": count})

    def violation(self, kind, summary):
        return Verdict(self.name, Status.INVALID, summary, kinds=(kind,))
