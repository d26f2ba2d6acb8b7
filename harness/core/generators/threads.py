"""Combinators that assign generators to threads. A generator sees only the threads in its scope, and their
events."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.generator import (
    Answer,
    Generator,
    GeneratorError,
    Pending,
    Source,
    Wrapper,
    as_generator,
)
from stormcellar.harness.core.generators.soonest import Changes, soonest


class Scoped(Wrapper, frozen=True):
    """`scope` narrows a context; `name` is for messages."""

    scope: Callable[[Context], Context]
    name: str
    idle_until: int = 0
    """`child` has nothing until this time, or until an event in the scope."""

    def op(self, ctx: Context) -> Answer:
        if ctx.time < self.idle_until and not ctx.rush:
            return Pending(self.idle_until)
        inner = self.scope(ctx)
        if not inner.threads:
            raise GeneratorError(f"{self.name} has no thread in its scope; there are {_listed(ctx)}")
        answer = self.child.op(inner)  # not by `super`, as each operation passes here
        if answer is None:
            return None
        if isinstance(answer, Pending):
            if answer.until is None:
                return self.pending(answer)
            return Pending(answer.until, self._with(answer.generator or self.child, answer.until))
        op, rest = answer
        return op, None if rest is None else self._with(rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        inner = self.scope(ctx)
        if ctx.thread_of(event.process) not in inner.threads:
            return self
        child = self.child.update(inner, event)
        return self if child is self.child and not self.idle_until else self._with(child)

    def _with(self, child: Generator, idle_until: int = 0) -> Scoped:
        return Scoped(child, self.scope, self.name, idle_until)


class EachThread(Struct, frozen=True):
    fresh: Generator
    begun: Mapping[Thread | None, Generator | None] = {}
    """The remaining generator of each owner that has begun; None if exhausted."""

    def owner(self, ctx: Context, thread: Thread) -> Thread | None:
        """The owner of the copy for `thread`."""
        return thread

    def scope(self, ctx: Context, owner: Thread | None) -> Context:
        assert owner is not None
        return ctx.only_thread(owner)

    def op(self, ctx: Context) -> Answer:
        return soonest(ctx, self._waiting(ctx), lambda changes, _: self._rebuilt(ctx, changes))

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread_of(event.process)
        if thread is None or thread not in ctx.threads:
            return self
        owner = self.owner(ctx, thread)
        child = self.begun.get(owner, self.fresh)
        if child is None:
            return self
        updated = child.update(self.scope(ctx, owner), event)
        return self if updated is child else replace(self, begun={**self.begun, owner: updated})

    def _waiting(self, ctx: Context) -> Iterator[tuple[Thread | None, Generator, Context]]:
        for owner in dict.fromkeys([self.owner(ctx, thread) for thread in ctx.free]):
            child = self.begun.get(owner, self.fresh)
            if child is not None:
                yield owner, child, self.scope(ctx, owner)

    def _rebuilt(self, ctx: Context, changes: Changes[Thread | None]) -> Generator | None:
        begun = {**self.begun, **changes}
        owners = [self.owner(ctx, thread) for thread in ctx.threads]
        over = all(owner in begun and begun[owner] is None for owner in owners)
        return None if over else replace(self, begun=begun)


class EachNode(EachThread, frozen=True):
    def owner(self, ctx: Context, thread: Thread) -> Thread | None:
        return ctx.node_of(thread)

    def scope(self, ctx: Context, owner: Thread | None) -> Context:
        return ctx.only(lambda thread: ctx.node_of(thread) == owner)


class Reserve(EachThread, frozen=True):
    """`fresh` is for the threads without an owner."""

    owners: Mapping[Thread, int] = {}

    def owner(self, ctx: Context, thread: Thread) -> Thread | None:
        return self.owners.get(thread)

    def scope(self, ctx: Context, owner: Thread | None) -> Context:
        owner_of = self.owners.get
        return ctx.only(lambda thread: owner_of(thread) == owner)

    def op(self, ctx: Context) -> Answer:
        if len(self.owners) > len(ctx.threads):
            raise GeneratorError(f"reserve wants {len(self.owners)} threads; there are {_listed(ctx)}")
        return super().op(ctx)


class ProcessLimit(Wrapper, frozen=True):
    count: int
    seen: frozenset[int | str] = frozenset()

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        seen = self.seen.union([ctx.processes[thread] for thread in ctx.threads])
        if len(seen) > self.count:
            return None
        return op, None if rest is None else ProcessLimit(rest, self.count, seen)


def on_threads(keep: Callable[[Thread], bool], source: Source) -> Generator:
    """Only on the threads that `keep` accepts."""
    return Scoped(as_generator(source), lambda ctx: ctx.only(keep), "on_threads")


def clients(source: Source) -> Generator:
    """Only on client threads."""
    return Scoped(as_generator(source), Context.without_nemesis, "clients")


def clients_of(nodes: Collection[str], source: Source) -> Generator:
    """Only on the client threads of these nodes."""
    return Scoped(as_generator(source), lambda ctx: ctx.only(lambda t: ctx.node_of(t) in nodes), "clients_of")


def nemesis(source: Source) -> Generator:
    """Only on the nemesis' thread."""
    return Scoped(as_generator(source), Context.only_nemesis, "nemesis")


def each_thread(source: Source) -> Generator:
    """A copy of `source` for each thread in scope, with only that thread in its own scope."""
    return EachThread(as_generator(source))


def each_node(source: Source) -> Generator:
    """A copy of `source` for each node, with only the node's clients in its scope."""
    return EachNode(as_generator(source))


def reserve(*shares: tuple[int, Source], default: Source) -> Generator:
    """`reserve((5, reads), (3, writes), default=rest)`: threads 0 to 4 read, 5 to 7 write, and all others in
    scope have `rest`. If several are due, the thread that has waited longest goes first."""
    if not shares:
        raise ValueError("reserve needs at least one (threads, generator)")
    owners: dict[Thread, int] = {}
    begun: dict[Thread | None, Generator | None] = {}
    for owner, (count, source) in enumerate(shares):
        if count < 1:
            raise ValueError(f"reserve gives each generator at least 1 thread, not {count}")
        owners.update(dict.fromkeys(range(len(owners), len(owners) + count), owner))
        begun[owner] = as_generator(source)
    return Reserve(as_generator(default), begun, owners)


def process_limit(count: int, source: Source) -> Generator:
    """`source` until more than `count` different processes have been in its scope."""
    return ProcessLimit(as_generator(source), count)


def _listed(ctx: Context) -> str:
    return ", ".join(map(str, ctx.threads)) or "none"
