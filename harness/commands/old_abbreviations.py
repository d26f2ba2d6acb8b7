"""Keeps the abbreviations of flags working that newer flags have made ambiguous.

argparse accepts any prefix that fits only one flag, so each new flag could break somebody's command line.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

SHORTEST: Final = {
    "run": {
        "--help": "--hel",
        "--namespaces": "--na",
        "--op-timeout": "--o",
        "--round": "--ro",
        "--services": "--ser",
    },
    "fuzz": {"--op-timeout": "--o", "--round": "--ro"},
    "doctor": {"--cluster": "--c", "--help": "--h", "--system": "--s"},
    "heal": {"--compose": "--c", "--nodes-file": "--n"},
}
"""By command, those flags with their shortest abbreviations in release 0.8.0."""
OF_KUBERNETES: Final = ("--context", "--pods", "kubernetes")


def expanded(words: Sequence[str]) -> list[str]:
    """`--service` and `--namespace` are flags of their own on Kubernetes, which has no old command lines."""
    if not words or any(part in OF_KUBERNETES for word in words for part in word.split("=", 1)):
        return list(words)
    flags = SHORTEST.get(words[0], {})
    result = []
    for word, following in zip(words, [*words[1:], ""], strict=True):
        name, equals, value = word.partition("=")
        fitting = [flag for flag, least in flags.items() if flag.startswith(name) and name.startswith(least)]
        is_name_of_namespace = name == "--namespace" and not (value or following).isdecimal()
        result.append(fitting[0] + equals + value if fitting and not is_name_of_namespace else word)
    return result
