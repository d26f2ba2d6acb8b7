"""Settings of a run that are fields of a struct and options of the command line, each declared once:

heal_after_s: Annotated[float, number("time until ...", "seconds", low=2, high=3600)] = 10.0
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, get_type_hints

from stormcellar.duration import parse_seconds
from stormcellar.errors import InvalidInput

DAY_S: Final = 86_400


class PlanError(InvalidInput):
    """A plan that cannot be run or read: a sentence that names the option or file and the allowed values."""


@dataclass(frozen=True, slots=True)
class Setting:
    """`parse` reads the option's argument, and `write` gives it back for the replay command.

    `--help` shows `help` and `default`, or else the field's own default. `allowed` appears only in the
    message about a wrong value, because ranges would crowd out the meanings in `--help`.

    A number is at least `low` and at most `high`; if `low` is 0 a fraction must be greater, except for a
    `share`. A `repeated` option adds to its earlier values. An option with a `separator` does too, but its
    value is one text with the separator between the items."""

    help: str
    metavar: str | None = None
    parse: Callable[[str], Any] = str
    write: Callable[[Any], str] = str
    default: str = ""
    allowed: str = ""
    low: float = -math.inf
    high: float = math.inf
    repeated: bool = False
    share: bool = False
    separator: str = ""

    def check(self, name: str, value: Any) -> None:
        """Raises `PlanError` for a number out of its range."""
        if self.high < math.inf:
            fits = self.low <= value <= self.high and (self.parse is int or self.share or value > 0)
            demand(fits, flag(name), self.write(value), self.allowed)

    def add_to(
        self,
        parser: argparse._ActionsContainer,
        name: str,
        default: Any,
        choices: Iterable[str] | None = None,
    ) -> None:
        """Adds the option. If it is not given, the parsed arguments have no attribute `name`."""
        if default is False:
            parser.add_argument(
                flag(name),
                dest=name,
                action=argparse.BooleanOptionalAction,
                default=argparse.SUPPRESS,
                help=self.help,
            )
            return
        names = f": {', '.join(choices)}" if choices and self.metavar else ""
        shown = self.default or self.write(default) + "s" * (self.metavar == "TIME")
        note = "" if shown == "none" else f" (default: {shown})"
        parser.add_argument(
            flag(name),
            dest=name,
            default=argparse.SUPPRESS,
            action=_joining(self.separator) if self.separator else "extend" if self.repeated else "store",
            type=self.parse,
            choices=choices,
            metavar=self.metavar,
            help=f"{self.help}{names}{note}".replace("%", "%%"),
        )


def _joining(separator: str) -> type[argparse.Action]:
    class Join(argparse.Action):
        def __call__(self, parser: object, parsed: argparse.Namespace, value: Any, flag: Any = None) -> None:
            earlier = [getattr(parsed, self.dest)] if self.dest in parsed else []
            setattr(parsed, self.dest, separator.join([*earlier, value]))

    return Join


def whole(help: str, low: int, high: int, allowed: str = "", default: str = "") -> Setting:
    allowed = allowed or f"a whole number from {low} to {high}"
    return Setting(help, "N", int, str, default, allowed, low, high)


def number(help: str, unit: str, high: float, low: float = 0.0) -> Setting:
    allowed = f"{f'from {low:g}' if low else 'more than 0'} to {high} {unit}"
    metavar, parse = ("TIME", parse_seconds) if unit == "seconds" else ("R", float)
    return Setting(help, metavar, parse, _figure, "", allowed, low, high)


def share(help: str) -> Setting:
    return Setting(help, "SHARE", float, _figure, "", "from 0 to 1", 0.0, 1.0, share=True)


def settings_of(struct: type) -> dict[str, Setting]:
    """By the name of their field."""
    hints = get_type_hints(struct, include_extras=True)
    found = {name: getattr(hint, "__metadata__", (None,))[0] for name, hint in hints.items()}
    return {name: setting for name, setting in found.items() if isinstance(setting, Setting)}


def flag(name: str) -> str:
    """The option for a field: `--heal-after` for `heal_after_s`."""
    return "--" + name.removesuffix("_s").replace("_", "-")


def demand(holds: bool, option: str, given: str, allowed: str) -> None:
    if not holds:
        raise PlanError(f"{option} is {given}; allowed: {allowed}")


def _figure(value: float) -> str:
    return str(int(value)) if math.isfinite(value) and value == int(value) else repr(value)


ANALYSIS_LIMIT: Final = number("how long a checker may search before it gives up", "seconds", DAY_S)
SHARE_OK: Final = share("the verdict is vacuous unless this share of each kind of operation succeeds")
"""The two settings that `harness check` has, too. It starts sooner without the rest of a plan."""
