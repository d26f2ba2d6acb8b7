"""Which of the server's functions a search has run. That shows what a description lacks, and never changes a
verdict."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.cluster.binaries.news import CodeNews, append_news, read_news
from stormcellar.harness.cluster.binaries.table import CodeTable, Function

FILE: Final = "functions.jsonl"


class FileCoverage(NamedTuple):
    """A source file with the number of its `functions`. The `unreached` ones begin with the largest."""

    name: str
    functions: int
    unreached: Sequence[Function]

    @property
    def unreached_bytes(self) -> int:
        return sum(function.size for function in self.unreached)


class ProgramCoverage(NamedTuple):
    table: CodeTable
    reached: set[int]

    def files(self) -> list[FileCoverage]:
        """The files with the most unreached code come first. One without a name has the functions whose
        files are unknown."""
        by_file = defaultdict[str, list[Function]](list)
        for function in sorted(self.table.functions, key=lambda function: -function.size):
            by_file[function.file].append(function)
        files = [
            FileCoverage(
                name, len(functions), [each for each in functions if each.address not in self.reached]
            )
            for name, functions in by_file.items()
        ]
        return sorted([file for file in files if file.unreached], key=lambda file: -file.unreached_bytes)


class FunctionCoverage:
    """It is kept in the `folder` of the search, to which the first start adds the server's programs."""

    def __init__(self, folder: Path) -> None:
        self._log = str(folder / FILE)
        self._known = read_news(self._log)

    def programs(self) -> list[ProgramCoverage]:
        return [
            ProgramCoverage(table, self._reached(program)) for program, table in self._known.tables.items()
        ]

    def unreached(self) -> Mapping[str, Sequence[int]]:
        """The value for a `CodeWatch`."""
        return {
            program: sorted({function.address for function in table.functions} - self._reached(program))
            for program, table in self._known.tables.items()
        }

    def add(self, news: CodeNews) -> None:
        reached = {program: entries - self._reached(program) for program, entries in news.reached.items()}
        tables = {
            program: table for program, table in news.tables.items() if program not in self._known.tables
        }
        if tables or any(reached.values()):
            self._known.add(news)
            append_news(self._log, CodeNews(reached, tables))

    def _reached(self, program: str) -> set[int]:
        return self._known.reached.get(program, set())
