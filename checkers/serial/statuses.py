"""The statuses that stand for the end of a call which returns no response. HTTP assigns none of them."""

from __future__ import annotations

from typing import Final

RETURNED: Final = 290
RAISED: Final = 490
"""The call has refused its work with an exception."""
FAILED: Final = 590
"""Its exception is the database's, or that of a bug."""
OF_CALLS: Final = {RETURNED: "no exception", RAISED: "an exception", FAILED: "an unexpected exception"}


def status_words(status: int | None) -> str:
    """What a request or a call has got, such as `404` or `an exception`."""
    return OF_CALLS.get(status or 0) or str(status or "no response")
