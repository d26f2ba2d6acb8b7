"""Turns ctrl-C into an exception once the program is ready for it; before that, ctrl-C ends the process at
once."""

from __future__ import annotations

import signal
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar, TypeVarTuple

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


def run_command(name: str, main: Callable[[], int], interrupted: int) -> int:
    """Returns the exit status of `main`, or `interrupted` if ctrl-C ended it.

    `main` imports its modules and then calls `raise_from_now`. Until then ctrl-C ends the process at once,
    because an exception while msgspec builds a decoder is a segmentation fault. A ctrl-C that is ignored
    stays ignored.
    """
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        return main()
    except KeyboardInterrupt:
        print(f"{name}: interrupted", file=sys.stderr)
        return interrupted
    finally:
        raise_from_now()


def raise_from_now() -> None:
    """From now on, ctrl-C raises KeyboardInterrupt."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@contextmanager
def raise_at_once() -> Iterator[None]:
    """For a block within `run` that may wait without a checkpoint, while no other task runs."""
    before = signal.getsignal(signal.SIGINT)
    if callable(before):
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def run(function: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments) -> T:
    """`trio.run`, with KeyboardInterrupt raised at checkpoints only, and never inside an exception group."""
    import trio  # slow import; the command needs this module at once

    try:
        return trio.run(function, *arguments, restrict_keyboard_interrupt_to_checkpoints=True)
    except BaseExceptionGroup as group:
        _, others = group.split(KeyboardInterrupt)
        if others is not None:
            raise
        raise KeyboardInterrupt from None
