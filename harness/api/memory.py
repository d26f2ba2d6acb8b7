"""What a test's search leaves for the next command, in `runs/failures/`.

A failure is tried first the next time, as Hypothesis does with its examples. It is only forgotten once the
same order of steps has been tried without it, or once a whole search has not found it again. An unfinished
plan of aimed tries is continued.
"""

from __future__ import annotations

import hashlib
import shutil
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.notes import LeftScript, first_of
from stormcellar.errors import InvalidInput
from stormcellar.harness.aim.coverage import read_done, write_done
from stormcellar.harness.aim.search import AimedSearch
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.one_run.case import is_without_chance
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.planning.plan_file import SCHEDULE, read_plan_file
from stormcellar.harness.report.notes import in_words

EARLIER: Final = "the failure of an earlier search"
OTHER_SEEDS: Final = 3
"""A failure that depends on chance gets this many more tries."""


class Memory:
    """`notes` say what has become of an earlier failure, and of an unfinished plan."""

    def __init__(self, failure: Path) -> None:
        self.notes: list[str] = []
        self._failure = failure
        self._done = failure.with_name(f"{failure.name}.unfinished.json")
        self._is_in_doubt = False

    @classmethod
    def of(cls, caller: Caller, plan: Plan, given: Mapping[str, Any]) -> Memory:
        """A test with other settings is another search. Its command lines may have temporary paths, so they
        only count outside of pytest."""
        settings = sorted((name, value) for name, value in given.items() if name != "seed")
        identity = msgspec.json.encode(
            (caller.test or (sys.argv[0], plan.system), plan.workload, plan.nodes, settings)
        )
        return cls(
            caller.root / "failures" / f"{caller.name_for(plan)}-{hashlib.sha256(identity).hexdigest()[:12]}"
        )

    @property
    def has_failure(self) -> bool:
        return self._failure.is_dir()

    def keep(self, run: Path) -> None:
        self._forget()
        self._failure.mkdir(parents=True)
        for name in ("plan.json", SCHEDULE):
            if (run / name).exists():
                shutil.copy(run / name, self._failure)

    def try_again(
        self, definition: Definition, record: Callable[[Plan, bool], Result], search: AimedSearch | None
    ) -> Result | None:
        """Returns the kept failure if it still fails. If it was not really tried, `search` begins near it."""
        if not self.has_failure:
            return None
        try:
            plan = complete(read_plan_file(str(self._failure)).settings, (), definition)
            is_scripted = bool(plan.schedule) and is_without_chance(plan)
            for seed in range(plan.seed, plan.seed + 1 + OTHER_SEEDS * (not is_scripted)):
                if (result := record(msgspec.structs.replace(plan, seed=seed), False)).status == "invalid":
                    return with_notes(result, f"this is {EARLIER}, which was tried first")
        except InvalidInput as error:
            self.notes.append(f"{EARLIER} no longer fits the test, and was forgotten ({error})")
            self._forget()
            return None
        left = first_of(LeftScript, result.typed_notes)
        if is_scripted and not left:
            self.notes.append(f"{EARLIER} is gone: the same order of steps now passes")
            self._forget()
            return None
        why = in_words(left) if left else "it depends on timing, which any change of the code shifts"
        self.notes.append(f"{EARLIER} could not be tried exactly ({why}), so the search began near it")
        self._is_in_doubt = True
        if search is not None:
            search.begin_with([op for op in result.history if op.type == "invoke"])
        return None

    def done(self) -> set[str]:
        return read_done(self._done)

    def keep_done(self, search: AimedSearch | None, has_passed: bool) -> None:
        """Only a search that has passed is continued, because a failure means that the code will change."""
        is_finished = search is None or search.is_finished
        if has_passed and is_finished and self._is_in_doubt:
            self._forget()
        if has_passed and search is not None and search.done and not is_finished:
            write_done(self._done, search.done)
            self.notes.append("the next command continues the plan of tries")
        else:
            with suppress(OSError):
                self._done.unlink()

    def _forget(self) -> None:
        self._is_in_doubt = False
        shutil.rmtree(self._failure, ignore_errors=True)
