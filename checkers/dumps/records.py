"""The operations in a history of commands and dumps. The key of each is its namespace.

| `f` | the value of its invocation | the value of its completion |
|---|---|---|
| `execute` | a `Batch` | a list of `Executed`, whatever its outcome |
| `dump` | a `Look` | a `Snapshot` |
| `probe` | none | none; it only shows that a node responds |
"""

from __future__ import annotations

import re
from typing import Any, Final, Literal, NamedTuple

import msgspec

from stormcellar.checkers.history import Op

EXECUTE: Final = "execute"
DUMP: Final = "dump"
PROBE: Final = "probe"
OPERATIONS: Final = (EXECUTE, DUMP, PROBE)
WHOLE_CLUSTER: Final = "the cluster"
"""Takes the place of a node's name in a `Snapshot` if single replicas cannot be read."""
_PIECES: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|; +|.""", re.DOTALL)

Moment = Literal["before", "during", "after"]
Outcome = Literal["ok", "refused", "unknown", "internal"]


class Batch(msgspec.Struct, frozen=True, omit_defaults=True):
    """Commands that one client sends in a row, at some `moment` relative to the faults. Without `commands`,
    it generates them from the `seed`. Commands that have been shrunk name the `symptom` that they show.
    `control_of` is the namespace whose commands they repeat, as `controls.py` explains. It
    `is_contended` if other clients write to its namespace meanwhile."""

    moment: Moment
    seed: int = 0
    commands: tuple[str, ...] = ()
    symptom: str = ""
    control_of: str = ""
    is_contended: bool = False


class Executed(NamedTuple):
    """`kind` is the command's template, or else its verb. `error` is empty if it was accepted."""

    command: str
    kind: str
    outcome: Outcome
    error: str = ""


class Look(msgspec.Struct, frozen=True):
    """All dumps with the same `number` belong to one wait for the replicas, which ends after `limit_s`."""

    number: int
    limit_s: float


class Documentation(msgspec.Struct, frozen=True, omit_defaults=True):
    """The `options` that a server documents for each of its commands, or else `why_none`."""

    options: dict[str, list[str]] = {}
    why_none: str = ""


class Snapshot(msgspec.Struct, frozen=True):
    """The dump of each node. `is_caught_up` is None if the client cannot tell whether all nodes had applied
    all changes. `error` is an internal one, with which a node has responded instead. `unsupported` has
    the reason for each part of a dump that the server lacks, by its path. Only the first namespace of a
    round has the server's `documentation`."""

    dumps: dict[str, Any] = {}
    is_caught_up: bool | None = None
    error: str = ""
    unsupported: dict[str, str] = {}
    documentation: Documentation | msgspec.UnsetType = msgspec.UNSET


class Script(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The commands of one namespace: before the faults, during them, and after them."""

    before: tuple[str, ...] = ()
    during: tuple[str, ...] = ()
    after: tuple[str, ...] = ()

    @property
    def commands(self) -> tuple[str, ...]:
        return (*self.before, *self.during, *self.after)


class Scripts(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The `--schedule` of the workload `dumps`, with one script for each namespace. A shrinker may shorten
    the wait for the replicas to `limit_s`, because it confirms its result afterwards."""

    scripts: tuple[Script, ...]
    symptom: str = ""
    limit_s: float | None = None


def verb_of(command: str) -> str:
    """The first word, and the second if that is a keyword, as in `ALTER TABLE`."""
    first, second, *_ = *command.split(maxsplit=2), "", ""
    return f"{first} {second}" if second.isalpha() and second.isupper() else first


def parts_of(command: str) -> list[str]:
    """The parts of a block such as `MULTI ; SET k v ; EXEC`, each with the separator after it. Its first and
    its last part are single words. Any other command has no parts."""
    parts = [""]
    for piece in _PIECES.findall(command):
        parts[-1] += piece
        if piece.strip() == ";":
            parts.append("")
    return (
        parts if len(parts) > 2 and all(each.strip("; ").isalpha() for each in (parts[0], parts[-1])) else []
    )


def is_apart_from_faults(invoke: Op) -> bool:
    """Whether it is a dump, or a batch that is not among the random ones during the faults."""
    if not isinstance(invoke.value, dict):
        return False
    if invoke.f == EXECUTE and "moment" in invoke.value:
        return invoke.value["moment"] != "during" or "commands" in invoke.value
    return invoke.f == DUMP and "limit_s" in invoke.value


def is_snapshot(completion: Op) -> bool:
    """A user's own workload may have an operation with the same name."""
    return completion.f == DUMP and isinstance(completion.value, dict) and "is_caught_up" in completion.value
