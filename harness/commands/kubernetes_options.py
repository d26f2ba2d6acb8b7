"""The options for a database on Kubernetes. They are no settings of a plan, so that nothing stores them."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Any, Final

PLACE: Final = {
    "--context": ("NAME", "the context of kubectl; it has no default"),
    "--namespace": ("NAME", "the database's namespace, which needs the label stormcellar/faults=allowed"),
}
OTHERS: Final = {
    "--pods": ("SELECTOR", "the database's pods, as in app=db; or name them in --nodes"),
    "--service": ("NAME", "send the clients through this Service"),
    "--helper-image": ("IMAGE", "add partitions, kills and pauses, with a privileged pod on each host"),
    "--relay-image": ("IMAGE", "any image with python3 (default: the helper's, or Python's official one)"),
}


def add_place_flags(parser: argparse._ActionsContainer) -> None:
    for name, (metavar, text) in PLACE.items():
        parser.add_argument(name, metavar=metavar, help=text)


def add_to(parser: argparse.ArgumentParser) -> argparse._ActionsContainer:
    group = parser.add_argument_group("Kubernetes (see docs/how-to/kubernetes.md)")
    add_place_flags(group)
    for name, (metavar, text) in OTHERS.items():
        group.add_argument(name, metavar=metavar, help=text)
    group.add_argument(
        "--pod-command",
        action="append",
        metavar="KIND=COMMAND",
        help="your own command for delete, force, evict or rollout, with {context}, {namespace} and {pod}",
    )
    return group


def add_url_flag(parser: argparse._ActionsContainer) -> None:
    parser.add_argument("--url", help="the application's URL, in place of --system, as for harness drill")


def given_options(args: argparse.Namespace) -> dict[str, Any]:
    """By names such as `helper_image`."""
    names = [name.removeprefix("--").replace("-", "_") for name in (*PLACE, *OTHERS, "--pod-command")]
    return {name: value for name in names if (value := getattr(args, name, None)) is not None}


def without_place(words: Sequence[str], args: argparse.Namespace) -> list[str]:
    """The words of a command line that has been parsed, without the context and the namespace, so that no
    stored command can strike them again. A command of the user's own may hold a password."""
    if not given_options(args):
        return list(words)
    kept, remaining = [], iter(words)
    for word in remaining:
        name, has_value, _ = word.partition("=")
        is_hidden = len(name) > len("--pod") and any(
            flag.startswith(name) for flag in (*PLACE, "--pod-command")
        )
        if not is_hidden:
            kept.append(word)
        elif not has_value:
            next(remaining)
    return kept
