"""Recognizes the exceptions by which a client reports that a key does not exist, such as HTTP 404.

Such a read has succeeded: it found no value. If it counted as failed, a database could lose the key unseen.
"""

from __future__ import annotations

import re
from typing import Any, Final

from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.runner.client_exceptions import code_of, translated

FOUND: Final[dict[str, Any]] = {
    **dict.fromkeys(("read", "get", "read-prefix", "dequeue", "pop", "delete-min")),
    "contains": False,
}
"""The result of these operations if the key does not exist."""
NEED_KEY: Final = frozenset({"delete", "remove", "cas"})
"""These operations change nothing if the key does not exist."""

GONE: Final = (404, 410)
"""HTTP's Not Found and Gone."""
NAMES: Final = re.compile(
    "(?:NotFound|DoesNotExist|NoSuchKey|NoNode|NoResultFound|KeyDeleted"
    "|.*(?:Key|Record|Document|Item|Entry|Object|Resource)(?:NotFound|DoesNotExist|Missing))"
    "(?:Error|Exception)?"
)
CODES: Final = re.compile(r"\bNOT_FOUND\b|\bNoSuchKey\b")
"""Codes that are text or an `Enum`, such as gRPC's."""
REASONS: Final = re.compile(
    r"(?:http(?: error)? )?404\b.*|(?:(?:the )?key )?(?:is |was )?(?:not found|missing)|no such key",
    re.IGNORECASE,
)
"""Texts of a `Refused` that a client raised without an exception of its library."""


def missing_key(error: BaseException, call: Call) -> BaseException | None:
    """The exception, or the one that it translates, if it says that the key of the call does not exist."""
    seen: list[BaseException] = []
    inner: BaseException | None = error
    while inner is not None and inner not in seen:
        if _says_missing(inner, call.key):
            return inner
        seen.append(inner)
        inner = translated(inner) or (inner.__context__ if isinstance(inner, Refused) else None)
    return None


def _says_missing(error: BaseException, key: str | None) -> bool:
    if isinstance(error, Refused):
        return REASONS.fullmatch(str(error)) is not None
    if isinstance(error, KeyError):  # of a library that is used like a dict
        return key is not None and error.args == (key,)
    code = code_of(error)
    if isinstance(code, int) and 100 <= code < 600:
        return code in GONE
    return CODES.search(str(code)) is not None or any(
        NAMES.fullmatch(kind.__name__) for kind in type(error).__mro__
    )
