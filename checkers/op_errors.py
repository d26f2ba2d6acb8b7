"""The one place that reads the `error` of an operation.

Histories store an error as text, so its kind is a prefix of that text. The prefixes and the two endings below
are therefore part of the format of histories, and must not be reworded.
"""

from __future__ import annotations

import re
from enum import Enum
from typing import Final, NamedTuple

ASSERTION_PREFIX: Final = "assertion failed: "
DECLINED_PREFIX: Final = "declined: "
GARBLED_PREFIX: Final = "garbled: "
EXCEPTION_PREFIX: Final = "exception: "
REFUSAL_PREFIX: Final = "refusal: "
NO_VALUE_PREFIX: Final = "no value: "
MISTAKE_PREFIX: Final = "a client function "
RAISE_OP_TIMEOUT: Final = "raise --op-timeout"
SET_TIMEOUT: Final = "set a timeout in the client"

ANSWERS: Final = re.compile(
    rf"{DECLINED_PREFIX}|{ASSERTION_PREFIX}"
    r"|\W*(?:mismatch|precondition-failed|did-not-succeed|cas-failed|held|locked|empty|exists|not-found)\b"
    r"|.*(?:\bconflict|\baborted\b|deadlock|serializ|another transaction|already exists)",
    re.IGNORECASE | re.DOTALL,
)
"""Errors with which a working system answers: another value, client or transaction was there first."""

_RAISED: Final = re.compile(
    rf"({EXCEPTION_PREFIX}|{REFUSAL_PREFIX}|{NO_VALUE_PREFIX})([^:]+): (.*?)(?: \(([^()]+), line (\d+)\))?"
)
_BAD_REQUEST: Final = re.compile(rf"{REFUSAL_PREFIX}.*\b4(?!08|29)\d\d\b")


class ErrorKind(Enum):
    ASSERTION = ASSERTION_PREFIX
    """An assertion failed in the operation."""
    DECLINED = DECLINED_PREFIX
    """The service turned the operation down for a reason of its own, such as "sold out"."""
    GARBLED = GARBLED_PREFIX
    """The response has a value that no client can have written."""
    EXCEPTION = EXCEPTION_PREFIX
    """A bug of the client. The exception follows: `KeyError: 'value' (client.py, line 12)`."""
    REFUSAL = REFUSAL_PREFIX
    """The database refused, with an exception that the client did not translate."""
    NO_VALUE = NO_VALUE_PREFIX
    """A successful read found no value, which the client reported with an exception."""
    MISTAKE = MISTAKE_PREFIX
    """Something makes the whole run useless, such as a result that cannot be recorded."""


_PREFIXES: Final = re.compile("|".join(kind.value for kind in ErrorKind))


class Raised(NamedTuple):
    """An exception in a client. `file` and `line` are None and 0 if none of the user's code was involved."""

    kind: ErrorKind
    type: str
    message: str
    file: str | None
    line: int


def kind_of(error: object) -> ErrorKind | None:
    """None if there is no error, or any other one, such as a timeout."""
    found = _PREFIXES.match(error) if isinstance(error, str) else None
    return None if found is None else ErrorKind(found[0])


def without_prefix(error: object) -> str:
    kind = kind_of(error)
    return str(error) if kind is None else str(error).removeprefix(kind.value)


def without_url(error: str) -> str:
    """Leaves out the address that HTTP libraries add, which would make each error unique."""
    return error.partition(" for url")[0].rstrip(": ")


def raised_in(error: object) -> Raised | None:
    found = _RAISED.fullmatch(error) if isinstance(error, str) else None
    if found is None:
        return None
    prefix, name, message, file, line = found.groups()
    return Raised(ErrorKind(prefix), name, message, file, int(line or 0))


def is_bad_request(error: object) -> bool:
    """Whether a server has answered with a 4xx status that does not mean a timeout or an overload."""
    return bool(_BAD_REQUEST.match(str(error)))


def is_op_timeout(error: object) -> bool:
    """Whether the harness has stopped waiting for the operation or its connection."""
    return str(error).endswith(RAISE_OP_TIMEOUT)


def is_held_back(error: object) -> bool:
    """Whether the harness did not send the operation, because too many earlier calls still hang."""
    return str(error).endswith(SET_TIMEOUT)
