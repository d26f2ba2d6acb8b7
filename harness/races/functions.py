"""Names the functions of the application that are behind a race."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.harness.one_run.analysis.node_errors import short_path
from stormcellar.harness.statements.helpers import function_of, is_decided_at_origin, stack_of
from stormcellar.harness.statements.source_lines import module_of
from stormcellar.harness.statements.step import Origin, Step

STACK_MAX: Final = 4


def deciding_functions(read: Step | None, write: Step | None, route: str) -> list[str]:
    """The way from the function that has both read and written down to the write. It is usually one function.

    Neither end would do alone. A dispatcher may read the row for all of its operations, and all operations
    may write through one setter. If no function knows the write, the route has to tell the views apart."""
    if write is None or not is_decided_at_origin(write):
        lines = [step.origin for step in (read, write) if step and step.origin]
        return [f"{' and '.join(_names(lines)) or 'the view'} of {route}"]
    writers = stack_of(write)
    readers = set(map(function_of, stack_of(read or write)))
    shared = [depth for depth, line in enumerate(writers) if function_of(line) in readers]
    return _names(writers[min(shared, default=len(writers)) :: -1])


def short_stack(step: Step | None) -> tuple[str, ...]:
    """The calls from the view down to the step's line. Of a deep stack, the middle is left out."""
    lines = reversed(stack_of(step)) if step else ()
    calls = [f"{line.function} ({short_path(line.file)}:{line.line})" for line in lines]
    return tuple(calls if len(calls) <= STACK_MAX else [calls[0], "…", *calls[2 - STACK_MAX :]])


def _names(lines: Sequence[Origin]) -> list[str]:
    """Only the first function of each module is named with that module."""
    names, module = [], ""
    for name, file in {function_of(line): line.file for line in lines}.items():
        names.append(name.removeprefix(f"{module}.") if module_of(file) == module else name)
        module = module_of(file)
    return names
