"""Explains anomalies in words.

The transactions of an anomaly are called T1, T2, ..., in the order in which its sentences name them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from itertools import takewhile
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import OpPair, decimals_for, duration, span
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.operations import at_server, operation_details
from stormcellar.checkers.transactions.anomaly import CONTRADICTED, LOST_WRITE, Anomaly, Dependency

STEPS_MAX: Final = 12
"""Longer cycles are explained without their middle."""
EVIDENCE_MAX: Final = 2
"""The number of dependencies that are listed as evidence for another one."""
ACCESSES_CHARS: Final = 72
ELEMENTS_MAX: Final = 6
_ORDERS: Final = ("process", "realtime")


class TxnAccess(NamedTuple):
    """`verb`: `r`, `w` or `append`."""

    verb: str
    key: Value
    value: Value

    def __str__(self) -> str:
        return self.text()

    def text(self, at: int | None = None) -> str:
        return f"{self.verb} {name(self.key)} {short(self.value, at)}"


def accesses(transaction: Any) -> list[TxnAccess]:
    """The reads and writes in the value of a `txn`."""
    verbs = {"read": "r", "write": "w"}
    found = []
    for verb, key, value in frozen(transaction) or ():
        plain = str(verb).removeprefix(":")
        found.append(TxnAccess(verbs.get(plain, plain), key, value))
    return found


def evidence(anomaly: Anomaly) -> dict[str, Any]:
    """The details of a verdict on an anomaly: its `explanation`, its `operations`, each with its name as
    `transaction`, and the `cycle` of dependencies between them, each with the fields of `Dependency`. If no
    read shows which of two versions came first, `because` has the dependencies that do, and `evidence` a
    sentence for each, if the explanation only counts them."""
    named = _Named(anomaly)
    key: dict[str, Any] = {} if anomaly.key is None else {"key": name(anomaly.key)}
    if anomaly.name == "incompatible-order":
        key["differ_at"] = _same(anomaly)
    return key | {
        "explanation": sentences(anomaly),
        "operations": [
            operation_details(operation) | {"transaction": named(operation)}
            for operation in sorted(named.operations, key=lambda each: each.start)
        ],
        "cycle": [_step(dependency, named) for dependency in named.cycle],
    }


def _step(dependency: Dependency, named: _Named) -> dict[str, Any]:
    return {
        "tail": named(dependency.tail),
        "head": named(dependency.head),
        "label": dependency.label,
        "key": dependency.key,
        "value": dependency.value,
        "later": dependency.later,
        "is_unseen": dependency.is_unseen,
        "via": None if dependency.via is None else named(dependency.via),
        "because": [_step(step, named) for step in dependency.because],
        "evidence": [_reason(counted, named) for counted in _counted(dependency)],
        "by_position": dependency.by_position,
    }


def sentences(anomaly: Anomaly) -> list[str]:
    """The reasons, and an indented line for each transaction."""
    named = _Named(anomaly)
    reasons = _cycle(named) if named.cycle else [_SINGLE.get(anomaly.name, _other)(anomaly, named)]
    if named.cycle and anomaly.operations:
        writers = " and ".join(map(named, anomaly.operations))
        reasons.insert(
            0, f"{writers} appended to {_key(anomaly.key)}, so one of them must have seen the other"
        )
    if anomaly.name == "G-monotonic" and [dependency.label for dependency in named.cycle] == ["rw", "wr"]:
        later, first = named.cycle
        reasons.insert(0, f"{named(later.tail)} read {_key(first.key)} before {_key(later.key)}")
    if anomaly.name == CONTRADICTED:
        reasons[-1] += ", so the positions are wrong, or the database is"
    keys = {anomaly.key, *(dependency.key for dependency in named.cycle)}
    shown = named.operations
    if len(shown) > STEPS_MAX:
        shown = [*shown[: STEPS_MAX // 2], *shown[-STEPS_MAX // 2 :]]
    events = [event for operation in shown for event in (operation.invoke, operation.completion) if event]
    decimals = decimals_for(event.time for event in events)
    return [
        *reasons,
        *(f"  {named(operation)}: {_described(operation, keys, decimals)}" for operation in shown),
    ]


class _Named:
    """The transactions of an anomaly by name. A cycle begins after an edge of time, so that it ends with
    one, or else at a transaction that missed a write."""

    def __init__(self, anomaly: Anomaly) -> None:
        cycle = anomaly.dependencies
        labels = [dependency.label for dependency in cycle]
        ends = [number + 1 for number, label in enumerate(labels) if label in _ORDERS]
        begin = ends[-1] if ends else labels.index("rw") if "rw" in labels else 0
        self.cycle = cycle[begin:] + cycle[:begin]
        found = [*(dependency.tail for dependency in self.cycle), *anomaly.operations]
        found += [dependency.via for dependency in self.cycle if dependency.via is not None]
        found += [
            end for dependency in self.cycle for step in dependency.because for end in (step.tail, step.head)
        ]
        self.operations = list({operation.start: operation for operation in found}.values())
        self._names = {operation.start: f"T{number}" for number, operation in enumerate(self.operations, 1)}

    def __call__(self, operation: OpPair) -> str:
        return self._names[operation.start]


# Cycles -------------------------------------------------------------------------------------------------


def _cycle(named: _Named) -> list[str]:
    """A sentence for each dependency."""
    steps = []
    for dependency in named.cycle:
        tail, head = named(dependency.tail), named(dependency.head)
        text = _reason(dependency, named)
        if dependency.label not in _ORDERS:
            text += ", so it is lost or" if dependency.is_unseen else ", so"
            text += f" {tail} came {'first' if len(named.cycle) == 2 else f'before {head}'}"
        steps.append(text)
    steps[-1] = f"but {steps[-1]}: a contradiction"
    if len(steps) > STEPS_MAX:
        left_out = len(steps) - STEPS_MAX + 1
        steps[STEPS_MAX // 2 : STEPS_MAX // 2 + left_out] = [f"and so on, over {left_out:,} dependencies"]
    return steps


def _reason(dependency: Dependency, named: _Named) -> str:
    """The clause that shows that `tail` came before `head`."""
    tail, head = named(dependency.tail), named(dependency.head)
    key, value, later = _key(dependency.key), short(dependency.value), short(dependency.later)
    writer = dependency.tail if dependency.label == "wr" else dependency.head
    change = _change(writer, dependency.key)
    via = None if dependency.via is None else named(dependency.via)
    match dependency.label:
        case "process":
            return f"process {name(dependency.tail.process)} did {tail} before {head}"
        case "realtime":
            return f"{tail} ended {_gap(dependency)}before {head} began"
        case "wr":
            text = f"{head} saw {tail}'s {change} of {value} to {key}"
        case "ww" if dependency.is_unseen:
            text = f"no read shows {head}'s append of {later} to {key}"
        case "ww" if change == "append":
            text = f"{tail} appended {value} to {key} before {head}'s {later}"
        case "ww" if via is not None:
            text = f"{via} read {head}'s {later} of {key} and not {tail}'s {value}, though it had seen {tail}"
        case "ww":
            text = f"{tail} wrote {value} to {key} before {head}'s {later}{_evidence(dependency, named)}"
        case "rw" if change == "append":
            text = f"{tail} did not see {head}'s append of {later} to {key}"
            text += ", and no other read shows it" * dependency.is_unseen
        case "rw" if dependency.by_position:
            text = (
                f"{tail} read {value} of {key} and not {head}'s later {later}{_evidence(dependency, named)}"
            )
        case "rw" if not dependency.because:
            text = f"{tail} read {value} of {key} and not {head}'s {later}"
        case "rw":
            source = named(dependency.because[0].tail)
            text = f"{tail} read {source}'s {value} of {key} and not {head}'s "
            if via is None:
                text += f"later {later}{_evidence(dependency, named)}"
            else:
                text += f"{later}, which {via} read after it had seen {source}"
    return text


def _evidence(dependency: Dependency, named: _Named) -> str:
    """Why one of two versions came first, if no read shows it."""
    if dependency.by_position:
        return " (by their positions)"
    path = dependency.because
    if _counted(dependency):
        return f" (as {len(path)} dependencies lead from {named(path[0].tail)} to {named(path[-1].head)})"
    return f" ({' and '.join(_reason(dependency, named) for dependency in path)})" if path else ""


def _counted(dependency: Dependency) -> tuple[Dependency, ...]:
    """The evidence, if it is too long for a sentence."""
    return dependency.because if len(dependency.because) > EVIDENCE_MAX else ()


def _change(writer: OpPair, key: Value) -> str:
    """`append` or `write`."""
    is_list = any(access.verb == "append" and access.key == key for access in accesses(writer.value))
    return "append" if is_list else "write"


def _gap(dependency: Dependency) -> str:
    done, begun = dependency.tail.completion, dependency.head.invoke.time
    if done is None or done.time < 0 or begun <= done.time:
        return ""
    return f"{duration(begun - done.time)} "


# Other anomalies ----------------------------------------------------------------------------------------


def _reader(anomaly: Anomaly, named: _Named) -> str:
    return named(anomaly.operations[0])


def _unwritten(anomaly: Anomaly, named: _Named) -> str:
    if len(anomaly.operations) > 1:
        return _torn(anomaly, named)
    return f"{_reader(anomaly, named)} read {_what(anomaly)}, which no transaction wrote"


def _aborted(anomaly: Anomaly, named: _Named) -> str:
    writer = anomaly.operations[-1]
    if len(anomaly.operations) == 3:
        other = f"{named(anomaly.operations[1])} read {short(anomaly.expected)} in its place"
        return f"{_reader(anomaly, named)} read {_what(anomaly)}, which {named(writer)} appended, but {other}"
    if writer.outcome != "fail":
        return _torn(anomaly, named)
    return f"{_reader(anomaly, named)} read {_what(anomaly)}, which {named(writer)} wrote, but it failed"


def _torn(anomaly: Anomaly, named: _Named) -> str:
    """A list ends with an element that does not follow the one that its transaction appended before it."""
    writer = anomaly.operations[-1]
    own = [
        access.value
        for access in accesses(writer.value)
        if access.verb == "append" and access.key == anomaly.key
    ]
    last = anomaly.value[-1] if isinstance(anomaly.value, tuple) and anomaly.value else anomaly.value
    before = short(own[own.index(last) - 1]) if last in own[1:] else "others"
    appended = f"{named(writer)} appended {before} before {short(last)}"
    return f"{_reader(anomaly, named)} read {_what(anomaly)}, but {appended}"


def _intermediate(anomaly: Anomaly, named: _Named) -> str:
    writer = anomaly.operations[-1]
    written = [
        access.value for access in accesses(writer.value) if access.verb != "r" and access.key == anomaly.key
    ]
    then = f": the same transaction then wrote {short(written[-1])}" if written else ""
    return f"{_reader(anomaly, named)} read {_what(anomaly)}, an intermediate value of {named(writer)}{then}"


def _internal(anomaly: Anomaly, named: _Named) -> str:
    text, expected = f"{_reader(anomaly, named)} read {_what(anomaly)}", anomaly.expected
    own = [access for access in accesses(anomaly.operations[0].value) if access.key == anomaly.key]
    written = [access.value for access in own if access.verb != "r"]
    if expected is None and anomaly.value in written:
        return f"{text}, which it wrote only later"
    if isinstance(expected, tuple) and expected and set(expected) <= set(written):
        return f"{text}, after it had appended {short(expected[-1])}"
    return f"{text}, after it had {'written' if expected in written else 'found'} {short(expected)}"


def _duplicates(anomaly: Anomaly, named: _Named) -> str:
    elements = anomaly.value if isinstance(anomaly.value, tuple) else (anomaly.value,)
    twice = next((element for element in elements if elements.count(element) > 1), elements[0])
    return f"{_reader(anomaly, named)} read {short(twice)} twice in {_key(anomaly.key)}"


def _incompatible(anomaly: Anomaly, named: _Named) -> str:
    key, one, other = _key(anomaly.key), anomaly.value or (), anomaly.expected or ()
    who, whom = named(anomaly.operations[0]), named(anomaly.operations[-1])
    same = _same(anomaly)
    after = f"after {short(one[same - 1])}" if same else "at the beginning"
    first, second = (
        short(elements[same]) if len(elements) > same else "nothing" for elements in (one, other)
    )
    return f"{who} read {first} {after} in {key}, but {whom} read {second} there"


def _moved(anomaly: Anomaly, named: _Named) -> str:
    writer = named(anomaly.operations[-1])
    return f"{_reader(anomaly, named)} read {_what(anomaly)} at another position than {writer} wrote it"


def _lost(anomaly: Anomaly, named: _Named) -> str:
    """`operations`: the writer, the last transaction that read the value, if any, and a last read."""
    writer, *readers = anomaly.operations
    done = writer.completion
    at = f" at {done.time / 1e9:.1f} s" if done is not None and done.time >= 0 else ""
    change = f"{_change(writer, anomaly.key)} of {short(anomaly.value)} to {_key(anomaly.key)}"
    text = f"{named(writer)}'s {change} was acknowledged{at}"
    if len(readers) > 1:
        return f"{text} and read by {named(readers[0])}, but the last reads do not show it"
    return f"{text}, and no later read shows it"


def _same(anomaly: Anomaly) -> int:
    """The number of elements with which two contradictory lists begin."""
    pairs = zip(anomaly.value or (), anomaly.expected or (), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _other(anomaly: Anomaly, named: _Named) -> str:
    what = "snapshots" if anomaly.name.startswith(("G-single", "G-nonadjacent")) else "order"
    names = _listed([named(operation) for operation in anomaly.operations])
    return f"no {what} of {names} explain{'s' * (what == 'order')} all that they read"


_SINGLE: Final[dict[str, Callable[[Anomaly, _Named], str]]] = {
    "duplicate-elements": _duplicates,
    "incompatible-order": _incompatible,
    "unwritten": _unwritten,
    "G1a": _aborted,
    "G1b": _intermediate,
    "internal": _internal,
    "G-monotonic": _internal,
    CONTRADICTED: _moved,
    LOST_WRITE: _lost,
}


def _listed(names: Sequence[str]) -> str:
    """`T1, T2 and T3`; of many only the first ones."""
    if len(names) > STEPS_MAX:
        return f"{', '.join(names[:STEPS_MAX])} and {len(names) - STEPS_MAX} more"
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)


def _what(anomaly: Anomaly) -> str:
    return f"{short(anomaly.value)} of {_key(anomaly.key)}"


# Transactions -------------------------------------------------------------------------------------------


def name(value: Value) -> str:
    """A key or client, without quotes."""
    return show(value).strip("'")


def _key(value: Value) -> str:
    """A key in a sentence: `x`, but `key 5`."""
    return name(value) if isinstance(value, str) and not value.isdecimal() else f"key {name(value)}"


def short(value: Value, at: int | None = None) -> str:
    """A value; of a long list only both ends, or the elements around the position `at`."""
    if isinstance(value, tuple) and len(value) > ELEMENTS_MAX:
        if at is not None:
            shown = value[max(0, at - 2) : at + 2]
            return f"[{'... ' * (at > 2)}{' '.join(map(show, shown))}{' ...' * (at + 2 < len(value))}]"
        return f"[{' '.join(map(show, value[:2]))} ... {' '.join(map(show, value[2 - ELEMENTS_MAX :]))}]"
    return show(value)


def summary(transaction: Any, keys: Collection[Value], chars: int = ACCESSES_CHARS) -> str:
    """The accesses in the value of a `txn`; if they are too long, only those of `keys`."""
    found = accesses(transaction)
    text = ", ".join(map(str, found))
    if len(text) <= chars:
        return text
    return _fitting([access for access in found if access.key in keys], len(found), chars)


def _fitting(found: Sequence[TxnAccess], count: int, chars: int) -> str:
    """As many accesses as fit, and how many of `count` are left out."""
    shown: list[str] = []
    for access in found:
        if shown and len(", ".join([*shown, str(access)])) > chars:
            break
        shown.append(str(access))
    left_out = count - len(shown)
    return ", ".join(shown) + (f" and {left_out} more" if left_out else "")


def _described(operation: OpPair, keys: set[Value], decimals: int) -> str:
    """`process 3 at n2 (1.201 s to 1.204 s): r x [1 2], append y 5`"""
    invoke = operation.invoke
    where = at_server(operation.server, operation.roams)
    failed = "failed " if operation.outcome == "fail" else ""
    when = span(operation, operation.outcome == "info", decimals)
    return f"process {name(invoke.process)}{where} {failed}{when}: {summary(operation.value, keys)}"
