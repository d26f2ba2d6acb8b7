"""The text of `reproduce.sh`. Its first part is about the finding, and the rest is `runtime.sh`."""

from __future__ import annotations

import sys
from importlib import resources
from shlex import join, quote
from typing import Final

from stormcellar.checkers.dumps.records import EXECUTE
from stormcellar.escape import brief, printable
from stormcellar.harness.definitions.database.inherited import HARMLESS, has_bundled_commands
from stormcellar.harness.servers.reproducer.description import root_of
from stormcellar.harness.servers.reproducer.location import REGRESSION_TEST, SCRIPT
from stormcellar.harness.servers.reproducer.markdown import comment, in_bash
from stormcellar.harness.servers.reproducer.nodes import PASSWORD, ROOT, by_node, defined
from stormcellar.harness.servers.reproducer.recipe import Recipe

ALONE_WAIT_S: Final = 2
REPLICAS_WAIT_S: Final = 10
RECOVERY_MIN_S: Final = 30
EXIT_CODES: Final = f"""#
# This script exits with 1 while the bug is there, with 0 once it is fixed, and with 125 if it cannot tell:
#     git bisect run sh -c 'make || exit 125; PATH=$PWD/bin:$PATH /path/to/{SCRIPT}'"""
PLACEHOLDERS: Final = f"""#
# It needs Linux. Each run replaces {ROOT}, the loopback addresses and {PASSWORD} with new ones.
[ "${{BASH##*/}}" = bash ] || exec bash "$0"
((BASH_VERSINFO >= 4)) || {{ echo "CANNOT TELL: this script needs bash 4"; exit 125; }}
"""
REPLAY: Final = f"""[ -x "$HARNESS" ] || HARNESS=harness
"$HARNESS" --version >/dev/null || {{ echo "CANNOT TELL: Stormcellar is not installed"; exit 125; }}
"$HARNESS" replay --bisect "$(dirname "$0")/{REGRESSION_TEST}" "$@"
case $? in
  0) echo "PASSED: the bug has not shown"; exit 0;;
  1) echo "FAILED: the bug is there"; exit 1;;
  *) echo "CANNOT TELL: the replay has neither shown this bug nor passed"; exit 125;;
esac
"""


def plain_script(recipe: Recipe) -> str:
    """The script that only needs the server, its client and common tools."""
    definitions = "\n".join(_definitions(recipe))
    lines = [*_head(recipe.title), PLACEHOLDERS, definitions, "", *_variables(recipe, definitions), "", ""]
    runtime = resources.files(__package__).joinpath("runtime.sh").read_text("utf-8")
    return recipe.masking.without_known("\n".join(lines)) + runtime


def replaying_script(title: str, expected: str, obstacle: str) -> str:
    sentences = [f"This script calls `harness replay`, because {obstacle}.", f"expected: {expected}"]
    echoes = [f"echo {quote(printable(brief(each)))}" for each in sentences]
    return "\n".join([*_head(title), *echoes, REPLAY])


def steps_to_read(recipe: Recipe) -> str:
    """The steps and the configuration of a finding whose script calls `harness replay`."""
    lines = [
        comment(recipe.title),
        comment(f"These steps are for reading. To repeat them, run {SCRIPT}."),
        "",
    ]
    lines += _definitions(recipe)
    if sources := recipe.requests.sources:
        lines += ["", comment("The calls in the comments stand for this Python code.")]
        lines += map(recipe.masking.configuration, sources.values())
    return recipe.masking.without_known("\n".join([*lines, ""]))


def _head(title: str) -> list[str]:
    return ["#!/usr/bin/env bash", comment(title), EXIT_CODES]


def _definitions(recipe: Recipe) -> list[str]:
    requests, looks = recipe.requests, recipe.expectation.looks
    lines = defined("steps", in_bash(recipe.steps))
    if looks:
        lines += ["", comment("Prints the data that the steps compare."), *by_node("look", looks)]
    lines += ["", comment("Any working server completes this request."), *defined("probe", [recipe.probe])]
    health = {name: requests.in_shell("healthy", (), name) for name in recipe.nodes.by_name}
    lines += ["", *recipe.nodes.functions(), *by_node("healthy", health)]
    lines += without_foreign_variables(recipe.system)
    return [*lines, "", *defined("client", [requests.in_shell("open")])]


def without_foreign_variables(system: object) -> list[str]:
    """The script itself can still read them."""
    if not has_bundled_commands(system):
        return []
    reason = comment("Other variables could lead the servers and clients to your own data.")
    return ["", reason, f"export -n PWD $(compgen -e | grep -vxE '{HARMLESS}')"]


def _variables(recipe: Recipe, definitions: str) -> list[str]:
    """The script looks for stand-ins if the `project` or the `python` of the commands does not exist."""
    nodes = recipe.nodes.by_name
    spaces = [each.key or "" for each in recipe.operations if each.f == EXECUTE]
    if recipe.expectation.key in spaces:
        spaces = [recipe.expectation.key or ""]
    project = root_of(recipe.plan.system.rpartition(":")[0])
    values = {
        "expected": printable(brief(recipe.expectation.sentence)),
        "namespaces": " ".join(dict.fromkeys(spaces)),
        "server_user": getattr(recipe.system, "user", "root"),
        "project": str(project) if project and f"{project}/" in definitions else "",
        "python": sys.executable if sys.executable in definitions else "",
    }
    addresses = " ".join(f"[{quote(name)}]={quote(node.address)}" for name, node in nodes.items())
    return [
        *[f"{name}={quote(value)}" for name, value in values.items()],
        f"nodes=({join(nodes)})",
        f"declare -gA addresses=({addresses})",
        f"RECOVERY_S=${{RECOVERY_S:-{max(RECOVERY_MIN_S, round(recipe.plan.recovery_limit_s))}}}",
        f"WAIT_S=${{WAIT_S:-{REPLICAS_WAIT_S if len(nodes) > 1 else ALONE_WAIT_S}}}  # for the right data",
    ]
