"""The base of the clients that bring the workload `set` beside their commands."""

from typing import Any

from stormcellar.systems import Client


class ClientWithSets(Client):
    """Its subclasses have `add` and `read`, with which a search checks the writes just before a kill.

    The two only work together. A user's class that has its own `read`, for example for registers, would not
    find our elements, so it does not inherit our `add`."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        reader, adder = (_definer(cls, method) for method in ("read", "add"))
        if reader is not adder and ClientWithSets in adder.__bases__:
            cls.add = None  # type: ignore[attr-defined]


def _definer(kind: type, method: str) -> type:
    return next(base for base in kind.__mro__ if method in vars(base))
