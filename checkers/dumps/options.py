"""Counts the options that a server documents, and those that it has accepted."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from stormcellar.checkers.dumps.records import Documentation, Executed, Snapshot


class OptionCoverage(msgspec.Struct, frozen=True, omit_defaults=True):
    """`accepted` and `missed` have the keywords of each command, and `why_none` says why the server documents
    none. All are empty if the client does not ask for them."""

    accepted: dict[str, list[str]] = {}
    missed: dict[str, list[str]] = {}
    why_none: str = ""

    def __add__(self, other: OptionCoverage) -> OptionCoverage:
        accepted = _pairs(self.accepted) | _pairs(other.accepted)
        missed = (_pairs(self.missed) | _pairs(other.missed)) - accepted
        return OptionCoverage(_by_command(accepted), _by_command(missed), self.why_none or other.why_none)

    @property
    def accepted_count(self) -> int:
        return len(_pairs(self.accepted))

    @property
    def documented_count(self) -> int:
        return self.accepted_count + len(_pairs(self.missed))


def option_coverage(snapshots: Iterable[Snapshot], executed: Sequence[Executed]) -> OptionCoverage:
    """An option is accepted if it is a word of an accepted command. A transaction shows nothing, because it
    succeeds even if one of its commands fails."""
    known = (snapshot.documentation for snapshot in snapshots)
    documentation = next((each for each in known if isinstance(each, Documentation)), None)
    if documentation is None:
        return OptionCoverage()
    options, accepted = documentation.options, set[tuple[str, str]]()
    for words in (each.command.upper().split() for each in executed if each.outcome == "ok"):
        for length in (1, 2):  # a subcommand has two words
            command = " ".join(words[:length])
            accepted.update(
                (command, word) for word in options.get(command, ()) if word.upper() in words[length:]
            )
    missed = _pairs(options) - accepted
    return OptionCoverage(_by_command(accepted), _by_command(missed), documentation.why_none)


def _pairs(options: Mapping[str, Sequence[str]]) -> set[tuple[str, str]]:
    return {(command, option) for command, own in options.items() for option in own}


def _by_command(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    options: dict[str, list[str]] = {}
    for command, option in sorted(pairs):
        options.setdefault(command, []).append(option)
    return options
