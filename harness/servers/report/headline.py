"""The one-line form of a finding. The search's page and the files for CI have all of it."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.harness.servers.model.failure import Failure
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

PART_CHARS_MAX: Final = 140
"""For the faults, and again for the harm."""
CLAIM_CHARS_MIN: Final = 40
"""Less than this before a colon or a semicolon is only a label, such as the name of a key."""
_ASIDE: Final = re.compile(r" \([^()]*\)")


def headline(failure: Failure) -> str:
    """The faults and the harm, without the operations that prove it. A doubt that it is a bug stays."""
    text = _fitted(failure.claim) if failure.claim else failure.explanation
    if failure.place.moment:
        text = f"{shortened(failure.place.moment, PART_CHARS_MAX)}, {text}"
    return f"{text}; {failure.caveat}" if failure.caveat else text


def _fitted(text: str) -> str:
    """Cuts any long text at the end of a clause, if one fits."""
    if len(text) > PART_CHARS_MAX:
        text = _ASIDE.sub("", text)
    for separator in (r'(?<!")[:;] ', ", "):
        ends = [found.start() for found in re.finditer(separator, text)]
        ends = [end for end in ends if not _ends_label(text, end)]
        if fitting := [end for end in (*ends, len(text)) if CLAIM_CHARS_MIN <= end <= PART_CHARS_MAX]:
            return text[: fitting[-1]]
    return shortened(text, PART_CHARS_MAX)


def _ends_label(text: str, position: int) -> bool:
    """Whether a colon stands there, after a few words that only announce what follows."""
    return text[position] == ":" and len(text[:position].rpartition(": ")[2]) < CLAIM_CHARS_MIN
