"""Shortens the reason of a failure to one sentence. The search's page and the files for CI have all of it."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.checkers.dumps.trees import ABSENT
from stormcellar.checkers.faults import MAY_BE_NO_BUG
from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.one_run.assembly.survival import MAY_NOT_BE_A_BUG
from stormcellar.harness.servers.findings.journal import ServerFailure
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

PART_CHARS_MAX: Final = 140
"""For the faults, and again for the harm."""
CLAIM_CHARS_MIN: Final = 40
"""Less than this before a colon or a semicolon is only a label, such as the name of a key."""
_CONDITIONS: Final = re.compile(r" at [\d.]+ s\b|, (with the behaviour|in the situation|the last of them).*")
_ASIDE: Final = re.compile(r" \([^()]*\)")
_LONG_OBJECT: Final = re.compile(r'\{".{40,}(\}|\.\.\.)')
_CAVEAT: Final = re.compile(rf"; ((?:{MAY_BE_NO_BUG}|{MAY_NOT_BE_A_BUG}).*?)(?=[:;] |$)")


def headline(failure: ServerFailure) -> str:
    """The faults and the harm, without the operations that prove it. A doubt that it is a bug stays."""
    checker, _, kind = failure.name.partition(": ")
    reason = failure.run.trial.causes[failure.name]
    harm = _CAVEAT.split(reason)[0]
    for label in (checker, f"not {checker}", kind):
        harm = harm.removeprefix(f"{label}: ")
    if checker == DUMPS and ABSENT.value in (plain := _LONG_OBJECT.sub("{…}", harm)):
        harm = plain  # what has come or gone as a whole need not be spelled out
    text = _claim(harm.rpartition(f"the worst ({kind}): ")[2])
    if failure.run.trigger and failure.is_main:
        text = f"{shortened(_CONDITIONS.sub('', failure.run.trigger), PART_CHARS_MAX)}, {text}"
    return "; ".join([text, *_CAVEAT.findall(reason)[:1]])


def _claim(text: str) -> str:
    """Checkers state their claim first, and then its proof."""
    if len(text) > PART_CHARS_MAX:
        text = _ASIDE.sub("", text)
    for separator in (r'(?<!")[:;] ', ", "):
        ends = [found.start() for found in re.finditer(separator, text)]
        if fitting := [end for end in (*ends, len(text)) if CLAIM_CHARS_MIN <= end <= PART_CHARS_MAX]:
            return text[: fitting[-1]]
    return shortened(text, PART_CHARS_MAX)
