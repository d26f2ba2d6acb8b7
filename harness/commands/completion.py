"""`harness completion`: the code that makes a shell complete the words of `harness` and `kv`."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from stormcellar.completion import Values

EPILOG: Final = """Add one line to the file that your shell reads when it starts:

  bash  ~/.bashrc                   eval "$(harness completion bash)"
  zsh   ~/.zshrc                    eval "$(harness completion zsh)"
  fish  ~/.config/fish/config.fish  harness completion fish | source
"""
ZSH: Final = "(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }\n"
"""Starts zsh's own completion, unless the user's files have done so."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = "Print code that makes a shell complete commands, options, values and files."
    parser.epilog = EPILOG
    parser.add_argument("shell", choices=["bash", "zsh", "fish"])


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    from argcomplete import shellcode  # no other command needs it

    code = shellcode(["harness", "kv"], shell=args.shell, complete_arguments=["-o", "nospace"])
    print((ZSH if args.shell == "zsh" else "") + code)
    return 0


def _faults(prefix: str) -> Mapping[str, str]:
    """Names, with commas between; after a colon the kinds or targets of that fault."""
    from stormcellar.harness.one_run.assembly.catalog import BUILT_IN_FAULTS  # takes a while to import

    before, comma, last = prefix.rpartition(",")
    name, colon, _ = last.partition(":")
    if colon and name in BUILT_IN_FAULTS:
        kinds = BUILT_IN_FAULTS[name].kinds
        return {f"{before}{comma}{name}:{kind}": "" for kind in (kinds[""].targets if "" in kinds else kinds)}
    taken = before.split(",")
    return {
        before + comma + name: fault.summary for name, fault in BUILT_IN_FAULTS.items() if name not in taken
    }


def _models(prefix: str) -> Mapping[str, str]:
    from stormcellar.checkers.models import MODELS  # takes a while to import

    return {name: model.summary for name, model in MODELS.items()}


def _levels(prefix: str) -> Iterable[str]:
    from stormcellar import levels

    return levels.NAMES


def _systems(prefix: str) -> Mapping[str, str]:
    from stormcellar.harness.definitions.database import lookup  # takes a while to import

    return {name: lookup.outline(name).summary for name in lookup.names()}


def _incidents(prefix: str) -> Mapping[str, str]:
    """Names, with commas between."""
    from stormcellar.harness.commands.drills.incidents import INCIDENTS

    before, comma, _ = prefix.rpartition(",")
    return {
        before + comma + each.name: each.about for each in INCIDENTS if each.name not in before.split(",")
    }


VALUES: Final[dict[str, Values]] = {
    "system": _systems,
    "incidents": _incidents,
    "faults": _faults,
    "level": _levels,
    "model": _models,
}
