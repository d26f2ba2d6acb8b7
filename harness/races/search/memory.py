"""Keeps the result of each pair for the next command, for as long as the project stays the same.

We cannot tell what a request depends on, because it may use a value that an earlier request has cached, or
an index from a migration. So the functions that it has run only decide which pairs come first after an
edit.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.races.model import lending
from stormcellar.harness.races.model.code import digest_of, file_of, unit_of, units_of
from stormcellar.harness.races.model.database_choice import Choice
from stormcellar.harness.races.model.operations import RequestId, Suite
from stormcellar.harness.races.model.options import ACCEPTED, RaceOptions
from stormcellar.harness.races.model.pairs import Pair, key_of
from stormcellar.harness.races.model.results import PairResult, Standing
from stormcellar.harness.search.fingerprint import Fingerprint, take_fingerprint
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FORMAT: Final = 11
READABLE_FORMATS: Final = (6, 7, 8, 9, 10, FORMAT)


class _Numbered(msgspec.Struct):
    """All that we read of a file in another format."""

    format: int


class _Stored(msgspec.Struct):
    """The contents of the file. `units` has a digest of each function, and `code` has for each operation the
    positions of those that it has run. `searched_in` has the number of the last command that searched each
    pair, by the pair's name."""

    format: int = FORMAT
    fingerprint: Fingerprint | None = None
    results: dict[str, PairResult] = {}
    units: dict[str, str] = {}
    code: dict[str, list[int]] = {}
    searched_in: dict[str, int] = {}
    database: Choice | None = None
    """The one on which the results were found."""
    accepted: str = ""
    """If the results end where `--races-accept` has ended, a digest of the requests that it has searched."""


class _FlatStandings(msgspec.Struct):
    """The results up to format 10, in which the fields of a `Standing` stood among those of the pair."""

    results: dict[str, Standing] = {}


class SuiteMemory:
    """What earlier commands have searched. Any change of the `fingerprint` ends all results. `change` says
    what has ended them, if anything has."""

    def __init__(self, path: Path, suite: Suite, fingerprint: Fingerprint | None) -> None:
        self._path, self._fingerprint = path, fingerprint
        old = _read(path)
        self.change = _change(old.fingerprint, fingerprint) if old.results else ""
        if old.format not in READABLE_FORMATS:
            self.change = "another release has stored them"
        self.results = {} if self.change else old.results
        self.searched_in, self.database = old.searched_in, old.database
        self._requests = digest_of(sorted(map(key_of, suite.operations)))
        self.is_accepted = old.accepted == self._requests
        """Whether `--races-accept` has searched exactly the requests of this suite last."""
        self._units = units_of({*suite.files, *map(file_of, old.units)})
        names = list(old.units)
        self._code = {key: {names[number] for number in own} for key, own in old.code.items()}
        edited = {unit for unit in old.units if self._units.get(unit) != old.units[unit]}
        edited_files = set(map(file_of, edited))
        self.changed = set[RequestId]()
        """The operations that are new, or run a function that was edited since."""
        for operation in suite.operations:
            code = self._code.get(key_of(operation))
            if code is None or code & edited or suite.tests.get(operation.id.test) in edited_files:
                self.changed.add(operation.id)
            self._code.setdefault(key_of(operation), set())
        for write in suite.writes:  # no replay shows the code of an operation that was never reached
            if write.request and any(unit_of(file, name) in edited for file, _, name in write.frames):
                self.changed.add(write.request)

    def recency(self, pair: Pair) -> int:
        """The number of the command that last searched it, or 0 if one of its requests has changed since."""
        if pair.first.id in self.changed or pair.second.id in self.changed:
            return 0
        return self.searched_in.get(pair.name, 0)

    def keep(
        self,
        pairs: Sequence[Pair],
        results: Mapping[str, PairResult],
        searched: Collection[str],
        code: Mapping[str, Iterable[str]],
        database: Choice | None = None,
        is_accepted: bool = False,
    ) -> None:
        """Writes the file for the next command. This command has `searched` the pairs with these digests, and
        seen its operations run this `code`. Raises OSError and `ArtifactsError`."""
        command = 1 + max(self.searched_in.values(), default=0)
        searched_in = dict(self.searched_in)
        for pair in pairs:
            searched_in[pair.name] = command if pair.digest in searched else self.recency(pair)
        own = {pair.digest for pair in pairs}
        others = {digest: result for digest, result in self.results.items() if digest not in own}
        numbers = {unit: number for number, unit in enumerate(self._units)}
        packed = {
            key: sorted(numbers[unit] for unit in units if unit in numbers)
            for key, units in {**self._code, **code}.items()
        }
        accepted = self._requests if is_accepted else ""
        stored = _Stored(
            FORMAT,
            self._fingerprint,
            {**others, **results},
            self._units,
            packed,
            searched_in,
            database,
            accepted,
        )
        self._path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(self._path, msgspec.json.encode(stored))


def project_fingerprint(options: RaceOptions, settings: object, modules: Iterable[str]) -> Fingerprint | None:
    """The fingerprint of the project under test. `modules` are the files that the tests have loaded, some
    of which may lie outside of the project."""
    ignored = options.root / "runs", options.root / ACCEPTED
    outside = [path for path in map(Path, modules) if not path.is_relative_to(options.root)]
    variables = {name: value for name, value in options.environment.items() if name != lending.VARIABLE}
    command = options.command
    return take_fingerprint(
        (settings, command.version),
        variables,
        [options.root],
        ignored,
        options.began_ns,
        outside,
        command.path,
    )


def _change(old: Fingerprint | None, new: Fingerprint | None) -> str:
    if old is None or new is None:
        return "the project has too many files to tell whether any has changed"
    if files := new.changed_files(old):
        first = _name_of(Path(files[0]))
        return f"{first} has changed" if len(files) == 1 else f"{first} and other files have changed"
    return (
        "the command's arguments, the environment or the database's schema have changed"
        if new.settings != old.settings
        else ""
    )


def _name_of(file: Path) -> str:
    """Names a changed file. The manifest of every package is called RECORD, so it gets its package's name."""
    if file.parent.suffix == ".dist-info":
        return f"the package {file.parent.stem}"
    return file.name


def _read(path: Path) -> _Stored:
    """Reads what the last command has kept. A file that cannot be read only makes the search begin again."""
    with suppress(OSError, ValueError):
        text = path.read_bytes()
        if (other := msgspec.json.decode(text, type=_Numbered).format) not in READABLE_FORMATS:
            return _Stored(other)
        stored = msgspec.json.decode(text, type=_Stored)
        if stored.format < FORMAT:
            for digest, standing in msgspec.json.decode(text, type=_FlatStandings).results.items():
                stored.results[digest].standing = standing
        numbers = (number for own in stored.code.values() for number in own)
        if all(0 <= number < len(stored.units) for number in numbers):
            return stored
    return _Stored()
