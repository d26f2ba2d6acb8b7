"""`harness demo`: measured examples of the trade-offs in distributed stores."""

from __future__ import annotations

import argparse
import secrets
import shlex
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from rich.table import Table
from rich.text import Text

from stormcellar.escape import print_error
from stormcellar.harness.commands.demos import systems
from stormcellar.harness.commands.demos.base import WIDTH, Claim, Conditions, Demo, DemoError
from stormcellar.harness.commands.demos.catalog import DEMOS
from stormcellar.harness.commands.exit_codes import EXIT_FAILED
from stormcellar.harness.commands.output import print_json
from stormcellar.harness.core.plan.plan import SETTINGS, Plan, check_host_options
from stormcellar.harness.definitions.database import lookup
from stormcellar.terminal import Console

EXAMPLES: Final = """

examples:
  harness demo {0}                     run it in the simulator, in seconds
  harness demo {0} --assert --seed 1   also check its claims
"""
LOCAL: Final = "  harness demo {0} --cluster local     use real processes, which takes minutes\n"
CODES: Final = """
exit codes:
  0    the demo completed, and with --assert every claim holds
  1    with --assert, a claim does not hold
  254  invalid arguments
  255  the demo could not be completed
"""


def add_to(parser: argparse.ArgumentParser) -> None:
    names = parser.add_subparsers(required=True, metavar="NAME")
    for demo in DEMOS.values():
        one = names.add_parser(
            demo.name,
            help=demo.summary,
            description=demo.text
            + EXAMPLES.format(demo.name)
            + LOCAL.format(demo.name) * ("local" in demo.clusters),
            epilog=CODES,
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )
        one.set_defaults(command=partial(_run, demo))
        add = one.add_argument
        add("--assert", dest="judge", action="store_true", help="check the claims of the demo")
        add("--json", action="store_true", help="print only the figures, as one JSON object")
        for name in ("cluster", "nodes_file", "lab", "seed") if len(demo.clusters) > 1 else ("seed",):
            choices = demo.clusters if name == "cluster" else None
            SETTINGS[name].add_to(one, name, getattr(Plan(), name), choices)
    summaries = {"systems": "all examples of the installed real databases, in one table"}
    for system in lookup.names():
        summary, examples = lookup.outline(system)
        summaries |= {system: summary} if examples else {}
        summaries |= {f"{system}-{example}": "one of its examples" for example in examples}
    for name, summary in summaries.items():
        _add_system(names.add_parser(name, help=summary), name)


def _add_system(parser: argparse.ArgumentParser, name: str) -> None:
    parser.description = (
        "Runs a real database twice, with one setting changed: the first run must be found invalid, the "
        "second valid. The exit code is 0 if both are, and 1 otherwise."
    )
    parser.set_defaults(command=partial(_run_systems, name))
    parser.add_argument("--json", action="store_true", help="print only the results, as one JSON object")
    for option in ("cluster", "nodes_file", "lab", "seed"):
        default = "the system's usual cluster" if option == "cluster" else getattr(Plan(), option)
        SETTINGS[option].add_to(parser, option, default)


def _run_systems(name: str, args: argparse.Namespace, words: Sequence[str]) -> int:
    """Raises `PlanError` if the named system lacks a program or library; `systems` leaves such ones out."""
    given = {option: value for option, value in vars(args).items() if option in SETTINGS}
    given.setdefault("seed", secrets.randbelow(1 << 32))
    pairs: list[dict[str, Any]] = []
    interrupted = False
    for system in lookup.names() if name == "systems" else [name]:
        try:
            pairs += systems.run_pairs(system, given, ("harness", *words), _print_progress)
        except systems.NotInstalled as error:
            if name != "systems":
                raise
            _print_progress(f"left out: {error}")
        except DemoError as error:
            print_error("harness", str(error))
            interrupted = True
            break
    _show_pairs(name, pairs, args.json)
    if interrupted or not pairs:
        return EXIT_FAILED
    return 0 if all(map(systems.as_declared, pairs)) else 1


def _show_pairs(name: str, pairs: Sequence[dict[str, Any]], json: bool) -> None:
    console = _console()
    if json:
        print_json({"demo": name, "examples": pairs})
    elif name == "systems" and pairs:
        console.print(systems.tabulate(pairs))
    else:
        for pair in pairs:
            systems.explain(console, pair)


def _run(demo: Demo, args: argparse.Namespace, words: Sequence[str]) -> int:
    given = vars(args)
    seed = given.get("seed", secrets.randbelow(1 << 32))
    conditions = Conditions(
        seed,
        given.get("cluster", demo.clusters[0]),
        given.get("nodes_file", ""),
        given.get("lab", ""),
        _print_progress,
        ("harness", *words),
    )
    check_host_options(conditions.cluster, conditions.nodes_file, conditions.lab)
    Plan(seed=seed).validate()
    try:
        shown = demo.run(conditions)
    except DemoError as error:
        print_error("harness", str(error))
        return EXIT_FAILED
    if args.json:
        claims = [claim._asdict() for claim in shown.claims]
        print_json({"demo": demo.name, "seed": seed, **shown.figures, "claims": claims})
    else:
        console = _console()
        for part in shown.parts:
            console.print(part)
        if args.judge:
            _show_claims(console, shown.claims)
        again = shlex.join(["harness", *words, *([] if "seed" in given else ["--seed", str(seed)])])
        console.print(f"run again: {again}", style="dim", soft_wrap=True)
    return 1 if args.judge and not all(claim.holds for claim in shown.claims) else 0


def _console() -> Console:
    console = Console(highlight=False)
    console.width = min(console.width, WIDTH) if console.is_terminal else WIDTH
    return console


def _show_claims(console: Console, claims: Sequence[Claim]) -> None:
    console.print("Claims", style="bold")
    lines = Table.grid()
    lines.add_column(width=10)
    lines.add_column()
    for claim in claims:
        mark = Text("  ok", "green") if claim.holds else Text("  failed", "bold red")
        lines.add_row(mark, Text.assemble(claim.text, (f": {claim.figures}", "dim")))
    console.print(lines)
    console.print()


def _print_progress(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
