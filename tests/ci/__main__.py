"""Runs the parts of CI that you name, or else those of a landing. It needs root, Debian 12 and micromamba.

The parts are `basics`, `fixed`, `changed`, and `slice-1` and so on. `all` runs everything once, as a release
requires. tests/README.md explains them.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from datetime import UTC, datetime
from subprocess import CalledProcessError

from tests.ci import parts, runner
from tests.ci.parts import Part, Step
from tests.ci.settings import read_durations, read_settings
from tests.ci.turn import changed_files, git, read_turn, write_turn

SET_UP = Part("set-up", "the system packages that are missing", [Step("system packages", [".ci/packages"])])


class Refused(Exception):
    """The command line or the clone does not allow what was asked for."""


def parts_named(names: Sequence[str]) -> list[Part]:
    settings, durations_s, turn = read_settings(), read_durations(), read_turn()
    everything = [parts.basics(), parts.fixed(settings, durations_s), *parts.slices(settings, durations_s)]
    by_name = {part.name: [part] for part in everything} | {"all": everything}
    chosen = []
    for name in names or ("basics", "fixed", "changed", f"slice-{turn.slice}"):
        if name == "changed":
            chosen.append(parts.changed(settings, durations_s, _changed_since(turn.since)))
        elif name in by_name:
            chosen += by_name[name]
        else:
            raise Refused(f"there is no part {name!r}; allowed: changed, {', '.join(by_name)}")
    return chosen


def _changed_since(commit: str) -> list[str]:
    try:
        return changed_files(commit)
    except CalledProcessError as error:
        raise Refused(
            f"git cannot compare with the commit {commit} of .ci/turn.toml ({error.stderr.strip()}). "
            "Use a clone with the whole history, or begin a new turn with `.ci/run --next-turn`."
        ) from None


def begin_next_turn() -> None:
    (head,) = git("rev-parse", "HEAD")
    turn = read_turn().next(read_settings().slices, head, datetime.now(UTC).date())
    write_turn(turn)
    print(f"This landing runs slice-{turn.slice}, and the tests of all changes since {head[:8]}.")
    print("Commit .ci/turn.toml with your work.")


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART")
    instead = parser.add_mutually_exclusive_group()
    instead.add_argument("--plan", action="store_true", help="only print what would run")
    instead.add_argument(
        "--next-turn",
        action="store_true",
        help="begin a new landing at the current commit, with the next slice",
    )
    arguments = parser.parse_args(words)
    if arguments.next_turn:
        if arguments.parts:
            parser.error("--next-turn runs nothing, so it takes no parts")
        begin_next_turn()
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
