"""Sequential specifications of objects ("models"), against which histories are checked.

States are hashable, and `step` is a pure function. A user-defined model is a small class:

    class Counter(Model):
        name = "counter"
        summary = "add and read of one number"
        operations = frozenset({"add", "read"})
        initial = 0

        def step(self, state, f, value):
            if f == "add":
                return state + value
            return state if value == state else ILLEGAL

        def pure(self, f, value):
            return f == "read"

`model` has the interface, `adapter` the other forms of `step`, and the other modules one family of objects
each.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from stormcellar.checkers.history import NEMESIS, HistoryError, Op
from stormcellar.checkers.models.adapter import UNKNOWN
from stormcellar.checkers.models.counters import Counter
from stormcellar.checkers.models.locks import Mutex, OwnerAwareMutex, ReentrantMutex, Semaphore
from stormcellar.checkers.models.logs import AppendLog
from stormcellar.checkers.models.model import (
    ILLEGAL,
    FailedCas,
    Illegal,
    Map,
    Model,
    State,
    Truth,
    Value,
    frozen,
    show,
)
from stormcellar.checkers.models.queues import UNSEEN, FifoQueue, PriorityQueue, Stack, UnorderedQueue
from stormcellar.checkers.models.registers import CasRegister, Kv, Register
from stormcellar.checkers.models.revisions import Etcd, EtcdWithOthers, etcd_model
from stormcellar.checkers.models.sets import Set
from stormcellar.checkers.models.transactions import ListAppend, MultiRegister

MODELS: Final[dict[str, type[Model]]] = {
    model.name: model
    for model in (
        Register,
        CasRegister,
        Kv,
        Mutex,
        OwnerAwareMutex,
        ReentrantMutex,
        Semaphore,
        MultiRegister,
        ListAppend,
        Set,
        Counter,
        FifoQueue,
        UnorderedQueue,
        Stack,
        PriorityQueue,
        AppendLog,
        Etcd,
        EtcdWithOthers,
    )
}
"""Models by name; each has a one-line `summary` and can be made without arguments."""


def model_named(spec: str) -> Model:
    """The model `NAME`, or `NAME:N` where it counts: `semaphore:5` has five permits, `reentrant-mutex:3` can
    be held three times, and each `add` of a `counter:1` adds 1. HistoryError if there is none."""
    name, _, count = spec.partition(":")
    if name in MODELS and not count:
        return MODELS[name]()
    if count.isascii() and count.isdigit() and int(count) > 0:
        if name == Semaphore.name:
            return Semaphore(int(count))
        if name == ReentrantMutex.name:
            return ReentrantMutex(int(count))
        if name == Counter.name:
            return Counter(amount=int(count))
    counted = ", ".join(f"{model.name}:N" for model in (Semaphore, ReentrantMutex, Counter))
    raise HistoryError(f"unknown model {spec!r}; allowed: {', '.join(MODELS)}, {counted}")


def guess_model(history: Iterable[Op]) -> str:
    """The name of the first model in `MODELS` that has all operations of the clients and accepts their
    values; HistoryError if there is none. So a lock is taken for a mutex, and a queue for a FIFO queue."""
    clients = [op for op in history if op.process != NEMESIS]
    fs = {op.f for op in clients}
    able = [name for name, model in MODELS.items() if fs <= model.operations]
    if not able:
        closest = min(MODELS.values(), key=lambda model: len(fs - model.operations))
        raise HistoryError(
            f"no model has the operations {', '.join(sorted(fs))}; the closest is {closest.name}, with "
            f"{', '.join(sorted(closest.operations))}"
        )
    answers = [op for op in clients if op.type == "ok"] if len(able) > 1 else []
    return next((name for name in able if _fits(MODELS[name](), answers)), able[0])


def _fits(model: Model, answers: list[Op]) -> bool:
    return all(model.malformed(op.f, frozen(op.value)) is None for op in answers if op.value is not None)


__all__ = [
    "ILLEGAL",
    "MODELS",
    "UNKNOWN",
    "UNSEEN",
    "AppendLog",
    "CasRegister",
    "Counter",
    "Etcd",
    "EtcdWithOthers",
    "FailedCas",
    "FifoQueue",
    "Illegal",
    "Kv",
    "ListAppend",
    "Map",
    "Model",
    "MultiRegister",
    "Mutex",
    "OwnerAwareMutex",
    "PriorityQueue",
    "ReentrantMutex",
    "Register",
    "Semaphore",
    "Set",
    "Stack",
    "State",
    "Truth",
    "UnorderedQueue",
    "Value",
    "etcd_model",
    "frozen",
    "guess_model",
    "model_named",
    "show",
]
