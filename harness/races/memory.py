"""Keeps the result of each pair for the next command, for as long as the code behind it stays the same."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.races.code import REST, file_of, unit_of, units_of
from stormcellar.harness.races.operations import Suite
from stormcellar.harness.races.pairs import Pair
from stormcellar.harness.races.results import PairResult
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FORMAT: Final = 5


class _Stored(msgspec.Struct):
    """`test_files` has the files of the tests of each result. Its `code` is stored as `code_numbers`, which
    are positions in `codes`, because a request takes part in many pairs."""

    format: int = FORMAT
    surroundings: str = ""
    units: dict[str, str] = {}
    results: dict[str, PairResult] = {}
    test_files: dict[str, list[str]] = {}
    codes: list[frozenset[str]] = []
    code_numbers: dict[str, list[int]] = {}


class SuiteMemory:
    """A changed function ends the results of the requests that have run it, and a changed file of tests ends
    those of its tests. Any other change may be one of a model, a setting or a fixture, so it ends all."""

    def __init__(self, path: Path, suite: Suite, surroundings: str) -> None:
        self._path, self._suite = path, suite
        old = _read(path)
        units = units_of({*suite.files, *map(file_of, old.units)})
        changed = {unit for unit in {*units, *old.units} if units.get(unit) != old.units.get(unit)}
        of_requests = suite.functions.union(*old.codes)
        of_requests -= {unit_of(file_of(unit), REST) for unit in of_requests}
        of_tests = set(suite.tests.values()).union(*old.test_files.values())
        self._stored = _Stored(surroundings=surroundings, units=units)
        if old.surroundings != surroundings or any(
            file_of(unit) not in of_tests for unit in changed - of_requests
        ):
            return
        files = set(map(file_of, changed))
        unchanged = {
            digest
            for digest, result in old.results.items()
            if not (any(code & changed for code in result.code) or files.intersection(old.test_files[digest]))
            if not (changed and (result.gaps or _has_moved(result, files)))
        }
        self._stored.results = _self_reliant(old.results, unchanged)
        self._stored.test_files = {digest: old.test_files[digest] for digest in self._stored.results}

    def results_for(self, pairs: Sequence[Pair]) -> dict[str, PairResult]:
        return _self_reliant(self._stored.results, {pair.digest for pair in pairs})

    def keep(self, pairs: Sequence[Pair], results: Mapping[str, PairResult]) -> None:
        """A result that is replaced ends those that rely on it. Raises OSError and `ArtifactsError`."""
        stored = self._stored
        same = [digest for digest, result in stored.results.items() if results.get(digest, result) == result]
        stored.results = _self_reliant(stored.results, same) | dict(results)
        for pair in pairs:
            tests = pair.first.id.test, pair.second.id.test
            stored.test_files[pair.digest] = [self._suite.tests.get(test, "") for test in tests]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(self._path, msgspec.json.encode(_packed(stored)))


def _packed(stored: _Stored) -> _Stored:
    numbers: dict[frozenset[str], int] = {}
    results, code_numbers = {}, {}
    for digest, result in stored.results.items():
        code_numbers[digest] = [numbers.setdefault(code, len(numbers)) for code in result.code]
        results[digest] = replace(result, code=[])
    return replace(stored, results=results, codes=list(numbers), code_numbers=code_numbers)


def _has_moved(result: PairResult, changed_files: Collection[str]) -> bool:
    """Whether the lines that its findings name may have other numbers now."""
    return bool(result.found) and any(file_of(unit) in changed_files for code in result.code for unit in code)


def _self_reliant(results: Mapping[str, PairResult], digests: Collection[str]) -> dict[str, PairResult]:
    """The results with these digests, without those that rely on any other."""
    kept = {digest: results[digest] for digest in digests if digest in results}
    while lacking := [digest for digest, result in kept.items() if not result.relies_on <= kept.keys()]:
        for digest in lacking:
            del kept[digest]
    return kept


def _read(path: Path) -> _Stored:
    """A file that cannot be read only makes the search begin again."""
    with suppress(OSError, ValueError, LookupError):
        if (stored := msgspec.json.decode(path.read_bytes(), type=_Stored)).format == FORMAT:
            for digest, result in stored.results.items():
                result.code = [stored.codes[number] for number in stored.code_numbers[digest]]
            return stored
    return _Stored()
