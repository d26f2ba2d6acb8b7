"""The statuses for the end of a call that returns no response, and the words that tell calls from requests.

HTTP assigns none of these statuses.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

CALL: Final = "call"
"""Takes the place of the method in the request and the route of a direct call."""
RETURNED: Final = 290
RAISED: Final = 490
"""The call has refused its work with an exception."""
FAILED: Final = 590
"""Its exception is the database's, or that of a bug."""
OF_CALLS: Final = {RETURNED: "no exception", RAISED: "an exception", FAILED: "an unexpected exception"}


def status_words(status: int | None) -> str:
    """What a request or a call has got, such as `404` or `an exception`."""
    return OF_CALLS.get(status or 0) or str(status or "no response")


def noun_of(route: str) -> str:
    return CALL if route.startswith(f"{CALL} ") else "request"


def plural_of(routes: Iterable[str]) -> str:
    """Is `operations` for a request and a call."""
    nouns = set(map(noun_of, routes)) or {"request"}
    return f"{nouns.pop()}s" if len(nouns) == 1 else "operations"
