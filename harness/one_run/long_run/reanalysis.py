"""Judges the recorded rounds of a long run again, one at a time."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import file_digest
from typing import Final

import msgspec

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records import rounds
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.stored_history import StoredHistory
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.long_run.tally import NAME, UNFINISHED, Tally
from stormcellar.harness.one_run.long_run.whole_history import Place

KILLED: Final = "the run was killed, or could not write its results"


class _Ending(msgspec.Struct):
    """What only the run itself could know."""

    interrupted_s: float | None = None
    failures: list[str] = []


def reanalyze(run_dir: RunDir, plan: Plan, judge: Callable[[RunDir], RunSummary]) -> RunSummary:
    """`judge` analyzes the folder of one round."""
    tally = Tally(plan, catalog.asked_for(plan)[1], run_dir)
    records = {record.reading: record for record in rounds.read_records(run_dir)}
    readings = rounds.readings_in(run_dir)
    with_history = set(readings)
    for reading in dict.fromkeys([*records, *readings]):
        record = records.get(reading)
        if record is not None and reading not in with_history:
            if record.after and record.status == "valid":  # a later reading has replaced its folder
                tally.add_record(record)
            else:
                tally.failures.append(f"the history in {run_dir.path / record.folder} is missing")
            continue
        summary = judge(rounds.dir_of(run_dir, reading))
        if record is not None:
            place = Place(record.began_s, record.first_event)
        elif reading.after and (seen := tally.latest.get(reading.number)):
            place = Place(seen.began_s, 0)
        else:
            events = len(StoredHistory(run_dir.history)) - len(summary.history)
            place = Place(tally.until_s, max(0, events))
        tally.add(reading, place, summary)
    with run_dir.history.open("rb") as file:
        digest = file_digest(file, "sha256").hexdigest()
    ending, verdict = run_dir.read_results(_Ending), run_dir.read_verdict()
    if ending is None or verdict is None:
        return tally.summary(digest, tally.until_s, KILLED)
    tally.failures += ending.failures
    unfinished = [part.details.get(UNFINISHED, "") for part in verdict.parts if part.checker == NAME]
    return tally.summary(digest, ending.interrupted_s, "".join(unfinished))
