"""The base classes of a database's clients. See docs/how-to/systems.md."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from inspect import isawaitable
from typing import Any

from stormcellar.harness.core.interfaces.calls import Answer, Refused
from stormcellar.harness.definitions.database.behaviours import switch_on, switched_on
from stormcellar.harness.definitions.database.large_values import LargeValues, pad_to
from stormcellar.harness.definitions.database.node import Node

Steps = Sequence[Sequence[Any]]


class Client:
    """One client of one node. A subclass has a method for each operation that the database offers:

    | method | result |
    |---|---|
    | `read(key)` | the value; None if there is none; for a set, whose key begins with `set/`, its elements |
    | `write(key, value)`, `delete(key)` | |
    | `cas(key, old, new)` | True, or False if the value is not `old`; None as `old`: there is no value |
    | `add(key, element)`, `increment(key, amount)`, `enqueue(key, value)` | |
    | `dequeue(key)` | the value; None if the queue is empty |
    | `publish_after(key, event, after)` | the event's offset, or False if the last one is not `after` |
    | `publish(key, event)` | the event's offset, or None |
    | `events(key, after)`, `follow(key, after)` | the events after an offset: `[(offset, event), ...]` |
    | `stream_txn(steps, commit)` | for each send its offset or None, and for each poll its events |
    | `acquire(key)` | True or a fencing token, or False if another client has the lock |
    | `release(key)` | |
    | `change(values)` | the revision of the change; None as a value deletes its key |
    | `snapshot(prefix)` | the store's revision, and the values by key |
    | `watch(prefix, after)`, `compact(revision)` | |
    | `poll_watch()` | the responses that have arrived: `[{"events": [(key, value, revision), ...]}, ...]` |
    | `generate(key)` | an id that no other call gets |
    | `txn(steps)` | the steps, with the values that were read: `[["r", 7, [1, 2]], ["append", 8, 3]]` |

    The steps of a transaction are `["r", key, None]`, `["w", key, value]`, `["append", key, element]` for a
    list, and `["expect", key, value]`: raise `Refused` unless the key has this value.

    The steps of `stream_txn` are `["send", key, message]` and `["poll", key, after]`. Unless `commit` is
    true, it aborts the transaction after its steps.

    The workload `dumps` needs none of these, but three others. `script(random)` returns a list of commands as
    text, `execute(space, command)` sends one in a `Namespace`, and `dump(space)` returns all that this node
    has of it, as nested dicts. An optional `is_caught_up(space)` says whether the node has applied all
    changes. An optional `documented_options()` returns the keywords of each command, as in
    `{"SET": ["NX", "XX"]}`, so that a search can list those that the server has never accepted.

    A method may also be `async` for asyncio. All methods of a client run in one thread of its own, where the
    addresses of the nodes are reachable, so any library works, also one written in C.

    Switch off retries in the library. If a request was carried out, and its repetition finds no server, the
    library reports a refused connection, and the operation would count as one that never happened.

    The harness recognizes the usual exceptions of libraries. HTTP 404 and 410, gRPC's `NOT_FOUND` and names
    such as `NoSuchKey` mean that the key is missing, so a read has found None, and a `delete` or a `cas` did
    not happen. `OSError`, timeouts, HTTP 5xx and the SQLSTATEs 08 and 57P are I/O errors, which are normal
    during faults. Any other code of the server looks like a refusal, so a note suggests that you raise
    `Refused`. All other exceptions count as bugs of the client.

    `level`: the consistency level of the operation, one of the keys of `Database.levels`. `positions`: by
    key, the place in the database's commit order of the version that was last read or written, such as its
    revision. If `read` and all changes note it, transactions over registers are judged exactly."""

    uses_own_node: bool = False
    """Whether it sends each request to `self.node`, and follows no redirection. That node then counts as the
    one that has responded, as if each method had returned it in `Answer(value, via=NAME)`. Any other
    client may use a proxy or a list of hosts, so it keeps working while its node is down."""
    level: str = ""
    run_seed: int = 0
    """The seed of the run or the round to which the present operation belongs. A client can name and vary a
    fresh table by it."""
    padded_size: int = 0
    """The `--value-size` of the present operation, or 0."""
    _via_of_call: str | None = None
    """A bundled client names the server of the present call here if it cannot return an `Answer`, because
    subclasses may rely on the plain result that earlier releases returned."""

    def __init__(self, database: Any, node: Node, nodes: Sequence[Node]) -> None:
        """`database` is the `Database` with its settings. Connect in `open`, not here."""
        self.database = database
        self.node = node
        self.nodes = nodes
        self.positions: dict[str, Any] = {}
        self.beside: dict[str, Client] = {}
        """Clients of all nodes, for `copies` and for dumps."""

    async def copies(self, key: str) -> dict[str, Any]:
        """Returns the value of the key at each node, which the harness compares after all faults have ended.

        This version reads through each node, so it is only used below the level `linearizable`. Override it
        if you can read each replica itself, and `set` and `set-full` then compare them at any level."""
        return await at_each_node(self, lambda client: client.read(key))

    def padded(self, text: str) -> str:
        """Returns the text to store for a value. It is padded if the run has a `--value-size`, and while the
        `LargeValues` are on."""
        if self.padded_size:
            return pad_to(text, self.padded_size)
        large_values = _large_values_of(self)
        return large_values.pad(text) if large_values.name in (switched_on(self) or ()) else text

    def unpadded(self, stored: str) -> str:
        """Returns the text that was given to `padded`. If the padding has changed, the run is invalid."""
        return _large_values_of(self).unpad(stored)

    def open(self) -> Awaitable[None] | None:
        """Connects. If it raises an exception, the operation that needed the connection did not happen."""
        return None

    def close(self) -> Awaitable[None] | None:
        """Disconnects."""
        return None


class TransactionalClient(Client):
    """Sends the accesses of a transaction one by one. A subclass also has `read` and `write`."""

    @abstractmethod
    def begin(self) -> AbstractContextManager[Any]:
        """A transaction, which is committed at the end, and aborted after an exception."""

    @abstractmethod
    def append(self, key: str, element: Any) -> None:
        """Adds an element to the end of a list, in one request."""

    @abstractmethod
    def is_aborted(self, error: Exception) -> bool:
        """Whether the database has certainly aborted the transaction, such as after a deadlock."""

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """`begin`, with `Refused` if the transaction is aborted."""
        try:
            with self.begin():
                yield
        except Exception as error:
            if self.is_aborted(error):
                raise Refused(str(error)) from None
            raise

    def add(self, key: str, element: Any) -> None:
        """Reads the set and writes it with the element, as many applications do."""
        with self.transaction():
            self.write(key, [*(self.read(key) or []), element])  # type: ignore[attr-defined]

    def txn(self, steps: Steps) -> Steps | Answer:
        done, positions = [], []
        self.positions = {}
        with self.transaction():
            for verb, key, value in steps:
                self.positions.pop(str(key), None)
                done.append([verb, key, self._step(verb, str(key), value)])
                positions.append(self.positions.get(str(key)))
        return _answer(done, positions)

    def _step(self, verb: str, key: str, value: Any) -> Any:
        if verb in ("w", "append"):
            (self.write if verb == "w" else self.append)(key, value)  # type: ignore[attr-defined]
            return value
        held = self.read(key)  # type: ignore[attr-defined]
        if verb == "expect" and held != value:
            raise Refused("mismatch")
        return held


class OptimisticClient(Client):
    """Reads all keys of a transaction at one moment, and then writes if they are unchanged."""

    @abstractmethod
    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        """The values of these keys at one moment, in their order; None for a missing key."""

    @abstractmethod
    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        """Writes the values of `new` if all keys of `old` still have theirs, in one step; otherwise returns
        False. None in `old` means that the key is missing."""

    def read(self, key: str) -> Any:
        return self.read_all([key])[0]

    def write(self, key: str, value: Any) -> None:
        self.write_if({}, {key: value})

    def cas(self, key: str, old: Any, new: Any) -> bool:
        return self.write_if({key: old}, {key: new})

    def txn(self, steps: Steps) -> Steps | Answer:
        keys = list(dict.fromkeys(str(key) for _, key, _ in steps))
        self.positions = {}
        old = dict(zip(keys, self.read_all(keys), strict=True))
        read, self.positions = self.positions, {}
        new: dict[str, Any] = {}
        done = []
        for verb, key, value in steps:
            held = new.get(str(key), old[str(key)])
            if verb == "expect" and held != value:
                raise Refused("mismatch")
            if verb in ("w", "append"):
                new[str(key)] = value if verb == "w" else [*(held or []), value]
            done.append([verb, key, held if verb == "r" else value])
        if new and not self.write_if(old, new):
            raise Refused("another transaction came first")
        places = [(read if verb == "r" else self.positions).get(str(key)) for verb, key, _ in steps]
        return _answer(done, places)


def _large_values_of(client: object) -> LargeValues:
    kind: type = type(client)
    return _declared_large_values(kind)


@cache
def _declared_large_values(client: type) -> LargeValues:
    """A client that declares none gets one without a name, which is never on."""
    members = [getattr(client, name, None) for name in dir(client)]
    return next((member for member in members if isinstance(member, LargeValues)), LargeValues())


def _answer(steps: Steps, positions: Sequence[Any]) -> Steps | Answer:
    """The steps of a transaction, with the positions of their versions if the client knows them."""
    is_known = any(position is not None for position in positions)
    return Answer(steps, position=positions) if is_known else steps


async def at_each_node(client: Client, ask: Callable[[Any], Any]) -> dict[str, Any]:
    """Asks a client of each node, in the thread of this one."""
    found = {}
    for node in client.nodes:
        if node.name not in client.beside:
            other = type(client)(client.database, node, client.nodes)
            await result_of(other.open())
            client.beside[node.name] = other
        other = client.beside[node.name]
        other.level, other.run_seed = client.level, client.run_seed
        other.padded_size = client.padded_size
        switch_on(other, switched_on(client))
        found[node.name] = await result_of(ask(other))
    return found


async def result_of(answer: Any) -> Any:
    return await answer if isawaitable(answer) else answer
