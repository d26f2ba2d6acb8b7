"""Carries out the calls of the workload `dumps` with a client's `script`, `execute` and `dump`.

A whole batch runs in the client's thread, because a change of threads takes longer than most commands do.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from random import Random
from typing import Any, Final, get_args

import msgspec

from stormcellar.checkers.dumps.comparison import Direction, MayDiffer
from stormcellar.checkers.dumps.records import (
    WHOLE_CLUSTER,
    Batch,
    Documentation,
    Executed,
    Snapshot,
    verb_of,
)
from stormcellar.checkers.dumps.trees import UNSUPPORTED, TreePath
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.commands import (
    DUMP_HERE,
    DUMP_REPLICAS,
    GENERATE,
    METHODS,
    SEND_BATCH,
    Namespace,
    Sending,
    Unsupported,
)
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.runner.client_exceptions import message, never_connected, recorded
from stormcellar.harness.definitions.database.clients import at_each_node, result_of
from stormcellar.harness.definitions.database.long_words import spelled_out
from stormcellar.harness.definitions.database.templates import ContendedRandom

INTERNAL_SQLSTATES: Final = "XX"


def why_no_commands(client: type) -> str:
    """Empty if the client has the methods of `dumps`. Their parameters must have the documented names,
    because many clients have a helper that is called `execute` or `dump`."""
    for name, parameters in METHODS.items():
        method = getattr(client, name, None)
        try:
            names = tuple(inspect.signature(method).parameters)  # type: ignore[arg-type]
        except (TypeError, ValueError):
            names = ()
        if parameters not in (names, names[1:]):
            return f"{client.__name__} has no method {name}(self, {', '.join(parameters)})"
    return ""


def exemptions(may_differ: object) -> dict[str, MayDiffer]:
    """Checks a description's `may_differ`. Raises `PlanError`."""
    allowed = 'a reason or a MayDiffer for each path, as in {"*/loaded_at": "each node has its own clock"}'
    if not isinstance(may_differ, Mapping):
        raise PlanError(f"--system: its may_differ is {may_differ!r}; allowed: {allowed}")
    found = {}
    for pattern, given in may_differ.items():
        rule = MayDiffer(given) if isinstance(given, str) else given
        if not (isinstance(pattern, str) and isinstance(rule, MayDiffer) and rule.reason):
            raise PlanError(f"--system: its may_differ has {given!r} for {pattern!r}; allowed: {allowed}")
        if rule.only not in (None, *get_args(Direction)):
            raise PlanError(
                f"--system: its may_differ has only={rule.only!r} for {pattern!r}; allowed: 'grow', 'shrink'"
            )
        if rule.slack and not (rule.only and isinstance(rule.slack, int | float) and rule.slack > 0):
            raise PlanError(
                f"--system: its may_differ has slack={rule.slack!r} for {pattern!r}; "
                "allowed: a positive number, together with `only`"
            )
        if not (isinstance(rule.nodes, int) and rule.nodes > 0 and (rule.after or rule.nodes == 1)):
            raise PlanError(
                f"--system: its may_differ has nodes={rule.nodes!r} for {pattern!r}; "
                "allowed: a positive integer, together with `after`"
            )
        after = [rule.after] if isinstance(rule.after, str) else list(rule.after)
        found[pattern] = msgspec.structs.replace(rule, after=after)
    return found


async def send_batch(client: Any, space: str, sending: Sending) -> None:
    """Continues after a refusal, and raises any other exception."""
    batch, executed = sending.batch, sending.executed
    for command in batch.commands or await generate(client, batch):
        if sending.is_abandoned:
            return
        sent = Executed(
            str(command), getattr(command, "kind", "") or verb_of(command), "unknown", "no response"
        )
        executed.append(sent)
        try:
            await result_of(_method(client, "execute")(Namespace(space), spelled_out(sent.command)))
        except Exception as error:
            if _is_internal(error):
                executed[-1] = sent._replace(outcome="internal", error=_described(error))
            elif isinstance(error, Refused) or kind_of(recorded(error)) is ErrorKind.REFUSAL:
                executed[-1] = sent._replace(outcome="refused", error=message(error))
            else:
                if never_connected(error):
                    executed.pop()
                raise
        else:
            executed[-1] = sent._replace(outcome="ok", error="")
        if sending.must_end is not None and sending.must_end():
            return


async def dump_replicas(client: Any, space: str, with_documentation: bool = False) -> Snapshot:
    namespace = Namespace(space)
    is_caught_up = True if len(client.nodes) == 1 else None
    try:
        if hasattr(client, "is_caught_up"):
            is_caught_up = all(
                (await at_each_node(client, lambda each: each.is_caught_up(namespace))).values()
            )
        if len(client.nodes) > 1 and getattr(client.database, "why_no_replica_dumps", None):
            dumps = {WHOLE_CLUSTER: await result_of(_method(client, "dump")(namespace))}
        else:
            dumps = await at_each_node(client, lambda each: _method(each, "dump")(namespace))
    except Exception as error:
        if not _is_internal(error):
            raise
        return Snapshot({}, is_caught_up, _described(error))
    unsupported = {path: reason for dump in dumps.values() for path, reason in _unsupported(dump)}
    trees = {node: as_tree(dump) for node, dump in dumps.items()}
    if with_documentation and hasattr(type(client), "documented_options"):
        return Snapshot(trees, is_caught_up, "", unsupported, await _documentation(client))
    return Snapshot(trees, is_caught_up, "", unsupported)


async def _documentation(client: Any) -> Documentation:
    options = await result_of(_method(client, "documented_options")())
    if isinstance(options, Unsupported):
        return Documentation(why_none=str(options.reason))
    return Documentation({command: list(own) for command, own in options.items()})


async def dump_here(client: Any, space: str) -> None:
    try:
        await result_of(_method(client, "dump")(Namespace(space)))
    except Exception as error:
        has_responded = _is_internal(error) or kind_of(recorded(error)) is ErrorKind.EXCEPTION
        if not has_responded:  # the dump of all replicas will report a bad response
            raise


async def generate(client: Any, batch: Batch) -> list[str]:
    random = ContendedRandom(batch.seed) if batch.is_contended else Random(batch.seed)
    script = await result_of(_method(client, "script")(random))
    commands = [] if isinstance(script, str) else list(script)
    if isinstance(script, str) or not all(isinstance(command, str) for command in commands):
        raise TypeError(f"script has returned {script!r:.80}; return a list of commands, each as a text")
    return commands


CALLS: Final[Mapping[str, Callable[..., Awaitable[Any]]]] = {
    SEND_BATCH: send_batch,
    DUMP_REPLICAS: dump_replicas,
    DUMP_HERE: dump_here,
    GENERATE: generate,
}


def as_tree(value: Any) -> Any:
    """The same data as JSON, so that a stored history gives the same verdict. Raises TypeError for an object
    whose text would only be its address."""
    if value is None or type(value) in (int, bool):
        return value
    if isinstance(value, str):
        return str(value) if value.isascii() else value.encode(errors="backslashreplace").decode()
    if isinstance(value, Mapping):
        return {str(as_tree(key)): as_tree(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [as_tree(item) for item in value]
    if isinstance(value, AbstractSet):
        return sorted(map(as_tree, value), key=repr)
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode("latin-1")
    if isinstance(value, Unsupported):
        return UNSUPPORTED
    if isinstance(value, float) and math.isfinite(value):
        return value
    if f"{id(value):x}" in str(value):
        raise TypeError(f"a dump has a {type(value).__name__}; return dicts, lists, texts and numbers")
    return str(value)


def _unsupported(value: Any, path: TreePath = ()) -> Iterator[tuple[str, str]]:
    """The path of each part that the server lacks, with the reason."""
    if isinstance(value, Unsupported):
        yield "/".join(path) or "/", str(value.reason)
    elif isinstance(value, Mapping | list | tuple):
        for key, item in value.items() if isinstance(value, Mapping) else enumerate(value):
            if not isinstance(item, str | bytes | int):
                yield from _unsupported(item, (*path, str(as_tree(key))))


def _method(client: object, name: str) -> Any:
    """The method of the client's class. A subclass that is older than the method may use its name for an
    attribute, as in `self.script = server.register_script(...)`."""
    member = inspect.getattr_static(type(client), name)
    return member.__get__(client, type(client)) if hasattr(member, "__get__") else member


def _is_internal(error: Exception) -> bool:
    """A client asserts what no correct server does. A driver's error may be the cause of a `Refused`."""
    errors = [error, error.__context__] if isinstance(error, Refused) else [error]
    states = [getattr(each, "sqlstate", None) or getattr(each, "pgcode", None) for each in errors]
    return isinstance(error, AssertionError) or any(
        str(state).startswith(INTERNAL_SQLSTATES) for state in states
    )


def _described(error: Exception) -> str:
    return message(error) or type(error).__name__
