"""Tells an application's own database helpers from the lines that decide what is sent.

Many applications send all statements through one function such as `fetch_one(sql)`, a generic repository, or
a wrapper that counts them. Its line is the innermost one outside the frameworks, but it is the same for every
statement, and so it tells a reader nothing. Such code works for any table, and so it names none.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from stormcellar.harness.statements.source_lines import module_of, nouns_of, source_line
from stormcellar.harness.statements.step import Origin, Step

SHAPES_MIN: Final = 3


def skip_helpers(steps: Sequence[Step]) -> None:
    """Makes the origin of each step its innermost line outside of the helpers.

    That is the innermost function that names a table or a column of the statement. A `COMMIT` or a cascading
    deletion has none, so it gets the innermost function that names any table of these steps, or that knows
    another of them. The last resort is the outermost function, which is usually the view."""
    busy, informed = _busy_functions(steps), _informed_functions(steps)
    nouns = {noun for step in steps if step.uses_tables for noun in nouns_of(step.shape)}
    for step in steps:
        if step.origin is None or not step.callers:
            continue
        lines = [line for line in stack_of(step) if not _passes_on(line)] or [step.callers[-1]]
        knowing = [line for line in lines if knows_statement(line, step)]
        quiet = [line for line in lines if (line.file, line.function) not in busy]
        likely = [
            line for line in quiet if (line.file, line.function) in informed or _may_decide(line, step, nouns)
        ]
        deciding = (knowing or likely or lines[-1:])[0]
        step.origin, *step.callers = lines[lines.index(deciding) :]


def deciding_line(stack: Sequence[Origin], shape: str) -> Origin | None:
    """As the origin that `skip_helpers` chooses, for a single statement whose neighbors are not known."""
    lines = [line for line in stack if not _passes_on(line)] or list(stack[-1:])
    knowing = [line for line in lines if (source := source_line(line)) and source.knows_statement(shape)]
    return next(iter(knowing or lines), None)


def stack_of(step: Step) -> list[Origin]:
    """The step's line and its callers, from the inside out."""
    return [step.origin, *step.callers] if step.origin else []


def is_wrapper(line: Origin) -> bool:
    source = source_line(line)
    return source is not None and source.is_wrapper


def knows_statement(line: Origin | None, step: Step) -> bool:
    """Whether the line's function names a table or a column of the step."""
    source = source_line(line) if line and step.uses_tables else None
    return source is not None and source.knows_statement(step.shape)


def function_of(line: Origin) -> str:
    """A name such as `shop.views.Checkout.post`, which survives most edits of its file."""
    source = source_line(line)
    return f"{module_of(line.file)}.{source.function if source else line.function}"


def _passes_on(line: Origin) -> bool:
    source = source_line(line)
    return source is not None and source.passes_on


def _may_decide(line: Origin, step: Step, nouns: Collection[str]) -> bool:
    source = source_line(line)
    return not step.uses_tables or source is None or source.knows_table(nouns)


def _informed_functions(steps: Sequence[Step]) -> set[tuple[str, str]]:
    """The files and functions that send a statement themselves, and name its table, its model or its text."""
    return {
        (step.origin.file, step.origin.function)
        for step in steps
        if step.origin and not _passes_on(step.origin) and knows_statement(step.origin, step)
    }


def _busy_functions(steps: Sequence[Step]) -> set[tuple[str, str]]:
    """The files and functions with a line that sends several kinds of statement, which depend on who has
    called it. That shows a helper without reading any source, and for any protocol."""
    sent = defaultdict[Origin, defaultdict[Origin, set[str]]](lambda: defaultdict(set))
    for step in steps:
        if not step.is_chatter:
            for line, caller in zip(stack_of(step), step.callers, strict=False):
                sent[line][caller].add(step.shape)
    return {
        (line.file, line.function)
        for line, by_caller in sent.items()
        if len(kinds := {frozenset(shapes) for shapes in by_caller.values()}) > 1
        if len(frozenset[str]().union(*kinds)) >= SHAPES_MIN
    }
