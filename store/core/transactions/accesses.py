"""The steps of a transaction on one key, as a function of the key's state."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.expiry import expiry_ms, written
from stormcellar.store.core.data.streams import EVENT_BYTES_MAX, appended, version_of
from stormcellar.store.core.messages import TTL_MS_MAX, VALUE_BYTES_MAX, Access, Failed, Register, Transact

NUMBER_MAX: Final = (1 << 63) - 1
NUMBERS: Final = {"revision": (0, NUMBER_MAX), "ttl": (0, TTL_MS_MAX), "incr": (-NUMBER_MAX, NUMBER_MAX)}
"""The verbs whose value is a number, with its bounds."""
_NUMBER: Final = re.compile(rb"-?[0-9]{1,19}")

Step = tuple[int, Access]
"""An access with its position in the transaction."""


class Effects(NamedTuple):
    """The results of the steps by position, and the key's state after them: the same object as before if they
    change nothing."""

    reads: dict[int, bytes | None]
    after: Register


def by_key(body: Transact) -> dict[str, list[Step]]:
    """The steps of each key, in the order of the keys: every transaction locks them in this order."""
    steps: dict[str, list[Step]] = {}
    for step in sorted(enumerate(body.accesses), key=lambda step: step[1].key):
        steps.setdefault(step[1].key, []).append(step)
    return steps


def bad_value(access: Access) -> str | None:
    """The reason why the value does not fit the verb, if that can be seen without the key."""
    if access.verb == "stat" and access.value is not None:
        return "'stat' takes no value"
    if access.verb in NUMBERS:
        least, most = NUMBERS[access.verb]
        if not (_NUMBER.fullmatch(access.value or b"") and least <= int(access.value or 0) <= most):
            return f"{access.verb!r} takes a whole number from {least} to {most}"
    return None


def compared_bytes(steps: Sequence[Step]) -> int | None:
    """The length of a value's end that is enough for `steps`, which change nothing; None if they return the
    value. That end has a stream's last event, and is longer than any expected value."""
    if any(access.verb == "read" for _, access in steps):
        return None
    return max([2 * EVENT_BYTES_MAX, *[len(access.value or b"") + 1 for _, access in steps]])


def too_much_read(request_id: int) -> Failed:
    return Failed(request_id, "too-large", "the values that it reads do not fit in an answer")


def carry_out(c: RequestContext, steps: Sequence[Step], state: Register) -> Effects | Failed:
    reads: dict[int, bytes | None] = {}
    for position, access in steps:
        try:
            done = _step(c, access, state)
        except ValueError as error:
            return Failed(c.request_id, "bad-request", f"{access.key!r:.100}: {error}")
        if isinstance(done, str):
            return Failed(c.request_id, "mismatch", f"{access.key!r:.100} {done}")
        state, reads[position] = done
        if len(state.value or b"") > VALUE_BYTES_MAX:
            text = f"{access.key!r:.100} would hold more than {VALUE_BYTES_MAX} bytes"
            return Failed(c.request_id, "too-large", text)
    return Effects(reads, state)


def _step(c: RequestContext, access: Access, state: Register) -> tuple[Register, bytes | None] | str:
    """The next state and the result, or how the key differs from a condition. Raises `ValueError` if the
    key's value does not fit the step."""
    node, value, given = c.node, state.value, access.value or b""
    match access.verb:
        case "read":
            return state, value
        case "write" if value is not None or access.value is not None:
            return written(node, state, access.value), None
        case "append":
            return written(node, state, (value or b"") + given, state.expires_ms), None
        case "expect" if value != access.value:
            return "holds another value"
        case "event":
            value, version = appended(value, given)
            return written(node, state, value), b"%d" % version
        case "version" if given != b"%d" % (version := version_of(value)):
            return f"has version {version}"
        case "revision" if value is None and int(given):
            return "is absent"
        case "revision" if value is not None and not 0 < int(given) == state.revision:
            return "has another revision" if int(given) else "exists"
        case "stat":
            state = with_revision(c, state)
            return state, b"%d" % (0 if value is None else state.revision)
        case "ttl" if value is None:
            return "is absent"
        case "ttl":
            return replace(state, expires_ms=expiry_ms(c, int(given))), None
        case "incr":
            total = _sum(value, int(given))
            return written(node, state, total, state.expires_ms), total
    return state, None


def with_revision(c: RequestContext, state: Register) -> Register:
    """A value that an earlier release has stored gets its first revision."""
    is_old = state.value is not None and not state.revision
    return written(c.node, state, state.value, state.expires_ms) if is_old else state


def _sum(value: bytes | None, by: int) -> bytes:
    if value is not None and not _NUMBER.fullmatch(value.strip()):
        raise ValueError("the value is not a whole number")
    total = int(value or 0) + by
    if abs(total) > NUMBER_MAX:
        raise ValueError(f"the sum would not be between -{NUMBER_MAX} and {NUMBER_MAX}")
    return b"%d" % total
