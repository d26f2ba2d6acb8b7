"""The fencing token that a `with` block gets: an integer that also knows whether its lock is still held.

For a library that takes no subclass of `int`, such as PyYAML, pass `int(token)`.
"""

from __future__ import annotations

import enum
import math
from typing import TYPE_CHECKING, Any, Self

from stormcellar.store.client.leases import Lease

if TYPE_CHECKING:
    _Integer = int
else:

    class _Integer(int, enum.Enum):
        """An enumeration without members, because msgspec encodes no other subclass of `int`."""

        __repr__ = int.__repr__
        __str__ = int.__repr__  # noqa: PIE796
        __format__ = int.__format__
        __hash__ = int.__hash__


class BaseToken(_Integer):
    """Compares, prints and serializes as its number. A copy or a pickle of it is a plain `int`."""

    _lease: Lease
    _value_: int
    _name_: str

    @classmethod
    def of(cls, number: int, lease: Lease) -> Self:
        token = int.__new__(cls, number)
        token._lease, token._value_, token._name_ = lease, number, str(number)
        return token

    @property
    def is_held(self) -> bool:
        """See `Lease.is_held`."""
        return self._lease.is_held

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return int, (int(self),)

    def __copy__(self) -> int:
        return int(self)

    def __deepcopy__(self, memo: object) -> int:
        return int(self)


class Token(BaseToken):
    """The token on trio and asyncio."""

    async def wait_lost(self, timeout_s: float = math.inf) -> bool:
        """See `Lease.wait_lost`."""
        return await self._lease.wait_lost(timeout_s)
