"""Checks that each line of offered.txt is still true, and that the list lacks nothing that is offered today.

`make check` runs this. If you offer something new, `--add` puts its lines into the list. It never removes
one, so a break always appears in a commit as a line that was edited by hand.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.old_releases.offered.facts import facts_about
from tests.old_releases.offered.names import offered_names, resolve

ROOT: Final = Path(__file__).resolve().parents[3]
LIST: Final = Path(__file__).with_name("offered.txt")
COMMAND: Final = "python -m tests.old_releases.offered"
NAME: Final = re.compile(r"[\w.]+:\w+")
SHOWN_MAX: Final = 30


def broken(promised: Collection[str]) -> set[str]:
    """The lines that are no longer true."""
    true = set()
    for name in {NAME.match(line)[0] for line in promised}:
        with suppress(ImportError, AttributeError):  # it is gone, so all its lines are broken
            true.update(facts_about(name, resolve(name), with_inherited=True))
    return set(promised) - true


def offered_today(checkout: Path) -> set[str]:
    return {fact for name in offered_names(checkout) for fact in facts_about(name, resolve(name))}


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(COMMAND, description=__doc__)
    parser.add_argument("--add", action="store_true", help="add the missing lines, unless one is broken")
    adds = parser.parse_args(words).add
    promised = set(LIST.read_text().splitlines())
    if lines := broken(promised):
        _show(lines)
        print(
            f"These lines of {LIST} are no longer true, so a program for an earlier release may fail. "
            "Restore the old interface. If no program can notice, as with a required parameter that has "
            "become optional, delete the line from that file, and say why in your commit."
        )
        return 1
    new = offered_today(ROOT) - promised
    if adds:
        LIST.write_text("".join(f"{line}\n" for line in sorted(promised | new)))
    elif new:
        _show(new)
        print(
            "These lines are new, and every later release will have to keep them true. If you mean to offer "
            f"that, run `{COMMAND} --add`. Otherwise, begin the name with an underscore."
        )
        return 2
    return 0


def _show(lines: Collection[str]) -> None:
    print(*sorted(lines)[:SHOWN_MAX], sep="\n")
    if len(lines) > SHOWN_MAX:
        print(f"and {len(lines) - SHOWN_MAX} more")


if __name__ == "__main__":
    raise SystemExit(main())
