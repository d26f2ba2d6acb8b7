"""CPU seconds and memory of whole programs that judge the isolation of transactions: `harness check`, and the
peers that environment variables name, on the same files.

The histories depend only on their seed: 1 to 4 reads and writes for each transaction, some keys used more
than others, and each replaced by a new one after a number of writes.
"""

from __future__ import annotations

import os
import shlex
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from rich.table import Table

from benchmarks.whole_process import measure

CLIENTS: Final = 20
KEYS: Final = 10
REPLICA_KEYS: Final = 4
WRITES_MAX: Final = 64
"""For each key."""
SIZES: Final = (1_000, 10_000, 100_000, 1_000_000)
LONG_READS_MAX: Final = 10_000
"""Transactions, for histories whose reads return thousands of elements."""
TIMEOUT_S: Final = 180
"""A program that takes more CPU time is not asked for longer histories of the same kind."""
TOO_SLOW: Final = f"over {TIMEOUT_S} s"
PEERS: Final = {"Elle": "ELLE", "AWDIT": "AWDIT", "Porcupine": "PORCUPINE"}
"""The variable that holds the peer's command line. `{file}` in it stands for the history's name without its
ending, and `{kind}` for `lists` or `registers`."""
HARNESS: Final = f"{shlex.quote(sys.executable)} -m stormcellar.harness check"


class ClientEvent(NamedTuple):
    """One event of a client: it asks for the transaction, or it has the answer."""

    client: int
    type: str
    accesses: list[tuple[str, int, Any]]


def table() -> Table:
    result = Table(title=f"Isolation, {CLIENTS} clients: CPU s (GB) of the whole program, and exit code")
    for heading in ("history", "transactions", "harness check", *PEERS):
        result.add_column(heading, justify="left" if heading == "history" else "right")
    with tempfile.TemporaryDirectory() as folder:
        name = Path(folder, "history")
        slow: set[tuple[str, str]] = set()
        for size, (title, kind, ending, make) in product(SIZES, WORK):
            if make is from_old_copy and size > LONG_READS_MAX:
                continue
            path = name.with_suffix(f".{ending}")
            with path.open("w") as file:
                file.writelines(f"{line}\n" for line in (edn if ending == "edn" else plume)(make(size)))
            commands = {"": f"{HARNESS} {{file}}.{ending}"}
            for peer, variable in PEERS.items():
                reads = (peer == "AWDIT") == (ending == "txt")
                commands[peer] = os.environ.get(variable, "") if reads else ""
            measured = []
            for program, command in commands.items():
                measured.append(_measured("" if (program, title) in slow else command, name, kind))
                if measured[-1] == TOO_SLOW:
                    slow.add((program, title))
            result.add_row(title, f"{size:,}", *measured)
            path.unlink()
    return result


def _measured(command: str, name: Path, kind: str) -> str:
    """CPU seconds, peak memory and exit code. Empty without a command."""
    if not command:
        return ""
    usage = measure(shlex.split(command.format(file=name, kind=kind)), TIMEOUT_S)
    return usage.exceeded or f"{usage.cpu_s:.1f} ({usage.memory_mb / 1000:.1f}) {usage.exit_code}"


def history(kind: str, size: int, is_torn: bool = False, seed: int = 1) -> list[ClientEvent]:
    """A strictly serializable history. With `is_torn`, a transaction in its middle sees one write of another,
    and not the other one."""
    random = Random(seed)
    values: dict[int, Any] = {}
    keys, writes = list(range(1, KEYS + 1)), [0] * KEYS
    weights = [2.0**-place for place in range(KEYS)]
    outstanding: dict[int, list[tuple[str, int, Any]]] = {}
    steps: list[ClientEvent] = []
    write = "append" if kind == "lists" else "w"

    def execute(places: list[tuple[int, bool]]) -> list[tuple[str, int, Any]]:
        done: list[tuple[str, int, Any]] = []
        for place, is_read in places:
            key = keys[place]
            if is_read:
                done.append(("r", key, values.get(key)))
                continue
            writes[place] += 1
            done.append((write, key, writes[place]))
            values[key] = [*values.get(key, ()), writes[place]] if kind == "lists" else writes[place]
            if writes[place] == WRITES_MAX:
                keys[place], writes[place] = max(keys) + 1, 0
        return done

    def alone(accesses: list[tuple[str, int, Any]]) -> None:
        steps.extend((ClientEvent(CLIENTS, "invoke", _asked(accesses)), ClientEvent(CLIENTS, "ok", accesses)))

    begun = 0
    while begun < size or outstanding:
        if is_torn and begun == size // 2:
            is_torn, begun = False, begun + 3
            x, y = max(keys) + 1_000_001, max(keys) + 1_000_002
            alone([(write, x, 1), (write, y, 1)])
            alone([(write, x, 2), (write, y, 2)])
            seen = ([1, 2], [1]) if kind == "lists" else (2, 1)
            alone([("r", x, seen[0]), ("r", y, seen[1])])
        client = random.randrange(CLIENTS)
        if client in outstanding:
            steps.append(ClientEvent(client, "ok", outstanding.pop(client)))
        elif begun < size:
            places = random.choices(range(KEYS), weights, k=random.randint(1, 4))
            done = execute([(place, random.random() < 0.5) for place in places])
            steps.append(ClientEvent(client, "invoke", _asked(done)))
            outstanding[client] = done
            begun += 1
    return steps


def from_old_copy(size: int, seed: int = 1) -> list[ClientEvent]:
    """Transactions over lists, one after another. After a tenth of them, their reads come from a replica that
    is cut off."""
    random = Random(seed)
    lists: dict[int, list[int]] = {key: [] for key in range(REPLICA_KEYS)}
    copy = lists
    steps: list[ClientEvent] = []
    for number in range(size):
        if number == size // 10:
            copy = {key: list(elements) for key, elements in lists.items()}
        keys = random.sample(range(REPLICA_KEYS), random.randint(1, 3))
        done: list[tuple[str, int, Any]] = [
            ("r", key, list(copy[key])) if random.random() < 0.5 else ("append", key, number) for key in keys
        ]
        for verb, key, element in done:
            if verb == "append":
                lists[key].append(element)
        client = number % CLIENTS
        steps += [ClientEvent(client, "invoke", _asked(done)), ClientEvent(client, "ok", done)]
    return steps


WORK: Final[tuple[tuple[str, str, str, Callable[[int], list[ClientEvent]]], ...]] = (
    ("lists", "lists", "edn", partial(history, "lists")),
    ("lists, one fractured read", "lists", "edn", partial(history, "lists", is_torn=True)),
    ("lists, a replica cut off", "lists", "edn", from_old_copy),
    ("registers", "registers", "edn", partial(history, "registers")),
    ("registers, one fractured read", "registers", "edn", partial(history, "registers", is_torn=True)),
    ("registers without times", "registers", "txt", partial(history, "registers")),
    ("the same, one fractured read", "registers", "txt", partial(history, "registers", is_torn=True)),
)
"""Title, type of the values, format of the file, and generator."""


def _asked(done: list[tuple[str, int, Any]]) -> list[tuple[str, int, Any]]:
    """The request: reads have no value yet."""
    return [(verb, key, None if verb == "r" else value) for verb, key, value in done]


def edn(steps: list[ClientEvent]) -> Iterator[str]:
    """Jepsen's form, which Elle reads."""
    for index, (client, type_, accesses) in enumerate(steps):
        value = " ".join(
            f"[:{verb} {key} {'nil' if seen is None else str(seen).replace(',', '')}]"
            for verb, key, seen in accesses
        )
        yield (
            f"{{:index {index}, :time {index * 1000}, :type :{type_}, :process {client}, :f :txn,"
            f" :value [{value}]}}"
        )


def plume(steps: list[ClientEvent]) -> Iterator[str]:
    """Plume's form, which AWDIT reads: no times, and each key begins as 0."""
    answers = (step for step in steps if step.type == "ok")
    for number, (client, _, accesses) in enumerate(answers):
        for verb, key, value in accesses:
            yield f"{verb}({key},{value or 0},{client},{number})"
