"""Values as callers give them: bytes, or text that is stored as UTF-8. Reads always return bytes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import overload

from stormcellar.store.client.errors import BadRequest

Data = bytes | str
_STORABLE = (bytes, str, bytearray, memoryview)


@overload
def as_bytes(value: Data) -> bytes: ...
@overload
def as_bytes(value: None) -> None: ...
def as_bytes(value: Data | None) -> bytes | None:
    if value is not None and not isinstance(value, _STORABLE):
        raise BadRequest(
            f"a value is bytes or text, not {type(value).__name__}; convert it first, "
            "for example with str() or json.dumps()"
        )
    try:
        return value.encode() if isinstance(value, str) else value
    except UnicodeEncodeError as error:
        raise BadRequest(f"the text {value!r:.60} cannot be stored as UTF-8: {error.reason}") from None


def as_elements(elements: Iterable[Data]) -> tuple[bytes, ...]:
    """Refuses a single value, because it might stand for one element or for one in each character."""
    if isinstance(elements, str | bytes) and elements:
        raise BadRequest(f"the elements of a set come in a list, as in [{elements!r:.60}]")
    return tuple([as_bytes(element) for element in elements])
