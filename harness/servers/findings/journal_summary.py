"""The little that later searches need from a journal, in a file beside it.

Reading the journal of one night takes a minute, and a search learns from up to twenty earlier ones.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.servers.findings.journal import FILE as JOURNAL
from stormcellar.harness.servers.findings.journal import rounds_of
from stormcellar.harness.servers.findings.stored_result import StoredResult, restored

FILE: Final = "summary.json"


class JournalSummary(msgspec.Struct, frozen=True):
    """The number of `rounds` of each situation, at the time when the journal had this size."""

    journal_bytes: int
    rounds: dict[str, int]


def summarize(folder: Path) -> JournalSummary:
    """The summary of the search in this folder. It is made and stored if it is missing or out of date, as
    when the search was killed, or was made by an earlier release."""
    try:
        size = (folder / JOURNAL).stat().st_size
    except OSError:
        return JournalSummary(0, {})
    with suppress(OSError, ValueError):
        stored = msgspec.json.decode((folder / FILE).read_bytes(), type=JournalSummary)
        if stored.journal_bytes == size:
            return stored
    rounds = rounds_of(map(restored, read_lines(folder / JOURNAL, StoredResult)))
    parts = [part for each in rounds for part in each.parts]
    situations = Counter(each.situation for each in parts if not (each.is_aimed or each.commands))
    summary = JournalSummary(size, dict(situations))
    with suppress(ArtifactsError):  # the folder may be another user's, and the file only saves time
        write_atomically(folder / FILE, msgspec.json.encode(summary))
    return summary
