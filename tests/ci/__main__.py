"""Runs the parts of CI that you name, or else those of a landing. It needs root, Debian 12 and micromamba.

The parts are `basics`, `fixed`, `core`, `kubernetes`, and `slice-1` and so on. `all` runs everything once,
as a release requires. tests/README.md explains them.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from subprocess import CalledProcessError

from tests.ci import parts, runner
from tests.ci.parts import Part, Step
from tests.ci.settings import read_durations, read_settings
from tests.ci.turn import git, read_turn

SET_UP = Part("set-up", "the system packages that are missing", [Step("system packages", [".ci/packages"])])


class Refused(Exception):
    """The command line or the clone does not allow what was asked for."""


def parts_named(names: Sequence[str]) -> list[Part]:
    settings, durations_s = read_settings(), read_durations()
    always = [parts.basics()]
    always += [part(settings, durations_s) for part in (parts.fixed, parts.core, parts.kubernetes)]
    slices = parts.slices(settings, durations_s)
    if not names:
        return [*always, slices[_turn() % len(slices)]]
    by_name = {part.name: [part] for part in always + slices} | {"all": always + slices}
    chosen = []
    for name in names:
        if name not in by_name:
            raise Refused(f"there is no part {name!r}; allowed: {', '.join(by_name)}")
        chosen += by_name[name]
    return chosen


def _turn() -> int:
    need = "the slice follows from the whole history"
    try:
        if git("rev-parse", "--is-shallow-repository") == ["true"]:
            raise Refused(f"{need}, but this clone is shallow. Run `git fetch --unshallow`.")
        return read_turn()
    except CalledProcessError as error:
        raise Refused(f"{need}, which git cannot read ({error.stderr.strip()}). Use a clone.") from None


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART")
    instead = parser.add_mutually_exclusive_group()
    instead.add_argument("--plan", action="store_true", help="only print what would run")
    instead.add_argument(
        "--next-turn",
        action="store_true",
        help="no longer needed, because the slices rotate by themselves",
    )
    arguments = parser.parse_args(words)
    if arguments.next_turn:
        if arguments.parts:
            parser.error("--next-turn runs nothing, so it takes no parts")
        print(
            "The slices rotate by themselves, so there is nothing to commit. --plan shows whose turn it is."
        )
        return 0
    try:
        chosen = parts_named(arguments.parts)
    except Refused as error:
        parser.error(str(error))
    if arguments.plan:
        for part in chosen:
            print(f"{part.name}: {part.description}")
        return 0
    failed = runner.run([SET_UP, *chosen])
    if repeatable := [name for name in failed if name != SET_UP.name]:
        print(f"To repeat what has failed: .ci/run {' '.join(repeatable)}")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
