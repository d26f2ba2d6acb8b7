"""Says how much of the server's code has run, and lists the code that never did."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import Final

from stormcellar.checkers.operations import joined
from stormcellar.harness.servers.model.functions import FileCoverage, FunctionCoverage, ProgramCoverage
from stormcellar.harness.servers.strategies.strategy import StrategyReport, Table

ROWS_MAX: Final = 40
NAMES_SHOWN: Final = 3


def with_functions(report: StrategyReport, coverage: FunctionCoverage) -> StrategyReport:
    """Adds a line and a table for each of the server's programs."""
    for program in coverage.programs():
        reached, total, files = len(program.reached), len(program.table.functions), program.files()
        text = f"{reached / total:.0%} of the {total:,} functions in {program.table.name} ran"
        named = [file for file in files if file.name]
        if named:
            names = [PurePosixPath(file.name).name for file in named[:NAMES_SHOWN]]
            text += f"; the most code that never did is in {joined(names)}"
        report = report._replace(
            figures=(*report.figures, ("code", text)),
            details=(*report.details, text),
            tables=(*report.tables, _by_file(program, named) if named else _by_function(program, files)),
        )
    return report


def _by_file(program: ProgramCoverage, files: Sequence[FileCoverage]) -> Table:
    head = (
        "file (a guess, because the binary has no debug information)"
        if program.table.guesses_files
        else "file"
    )
    rows: list[Sequence[str | int]] = []
    for file in files[:ROWS_MAX]:
        largest = ", ".join(function.name for function in file.unreached[:NAMES_SHOWN])
        rows.append((file.name, file.functions, len(file.unreached), file.unreached_bytes, largest))
    return Table(_title(program), (head, "functions", "never ran", "their bytes", "the largest"), rows, True)


def _by_function(program: ProgramCoverage, files: Sequence[FileCoverage]) -> Table:
    rows = [(function.name, function.size) for file in files for function in file.unreached[:ROWS_MAX]]
    return Table(_title(program), ("function (the binary names no files)", "bytes"), rows, True)


def _title(program: ProgramCoverage) -> str:
    return f"Code of {program.table.name} that never ran"
