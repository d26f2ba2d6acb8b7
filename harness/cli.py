"""The command `harness`: parses the arguments, calls the command, and turns exceptions into exit codes."""

from __future__ import annotations

import argparse
import io
import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from types import ModuleType
from typing import Final, NoReturn

from stormcellar import interrupt
from stormcellar.completion import answer_shell
from stormcellar.errors import Failed, InvalidInput
from stormcellar.escape import print_error
from stormcellar.harness.commands.completion import VALUES
from stormcellar.harness.commands.exit_codes import CODES, EXIT_FAILED, EXIT_REFUSED
from stormcellar.harness.commands.old_abbreviations import expanded
from stormcellar.passwords import masked
from stormcellar.stdout import silence_stdout
from stormcellar.version import add_version

PURPOSE: Final = """\
Stormcellar finds consistency, crash and recovery bugs in databases, servers and
web applications. It runs concurrent clients, injects faults such as crashes and
partitions, and checks whether the system has kept its promises.

first steps:
  harness run                    test the bundled store in the simulator
  harness fuzz --system redis    search a real server for bugs
  harness COMMAND --help         show the options of a command"""
GROUPS: Final = {
    "find bugs": {
        "run": "run one workload under faults, and check its history",
        "drill": "play the typical incidents, and show what each one cost",
        "fuzz": "search real servers or simulated systems with many runs",
        "races": "search the requests of your test suite for races",
        "journey": "search the requests of a script for races, in any language",
        "check": "check recorded histories, including those of other tools",
    },
    "understand a run": {
        "replay": "repeat a run or a finding, and show what went wrong",
        "shrink": "find a smaller run that fails for the same reason",
        "analyze": "check a recorded run again, even if it was killed",
        "compare": "compare the verdicts, rates, latencies and faults of two runs",
        "serve": "browse and compare recorded runs in a web browser",
    },
    "set up and clean up": {
        "doctor": "check what a run needs, and show how to install what is missing",
        "lab": "start test hosts in network namespaces (Linux, root)",
        "heal": "undo faults that a killed run left on hosts or containers",
        "completion": "set up Tab completion for harness and kv in bash, zsh or fish",
    },
    "learn": {
        "demo": "measure a trade-off of distributed systems, such as CAP",
        "list": "list the workloads, faults, clusters, levels, models and systems",
    },
}
COMMANDS: Final = {name: summary for group in GROUPS.values() for name, summary in group.items()}
"""Each is a module of `harness/commands/`, imported only when it is used: all together take a second."""
OPTIONS: Final = {"run": "run_options", "drill": "drill_options"}
"""The modules with the options of commands that are only imported once their arguments are right."""


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        print_error(self.prog, f"{masked(message)} (see {self.prog} --help)")
        raise SystemExit(EXIT_REFUSED)


class _WithoutCommands(argparse.RawDescriptionHelpFormatter):
    """Leaves out argparse's own list of the commands, which cannot have groups."""

    def add_argument(self, action: argparse.Action) -> None:
        if action.nargs != argparse.PARSER:
            super().add_argument(action)


def main(argv: Sequence[str] | None = None, on_loaded: Callable[[], None] = lambda: None) -> int:
    """`on_loaded` is called between the imports of the command and its work."""
    words = sys.argv[1:] if argv is None else list(argv)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="replace")  # a question mark for characters that the terminal lacks
    answer_shell(_parser, VALUES)
    try:
        args = _parser(words).parse_args(expanded(words))
        command = getattr(args, "command", None) or _module(words[0]).run
        on_loaded()
        interrupt.raise_from_now()
        return int(command(args, words))
    except InvalidInput as error:
        return _fail(str(error), EXIT_REFUSED)
    except Failed as error:
        return _fail(str(error), EXIT_FAILED)
    except OSError as error:
        silence_stdout()  # most likely it cannot be written, and Python would try again at exit
        return _fail(f"{error.filename or 'the output'}: {error.strerror or error}", EXIT_FAILED)
    except MemoryError:
        return _fail("there is not enough memory for this", EXIT_FAILED)
    except Exception:  # Python's exit code for it is 1, which means a violation here
        sys.excepthook(*sys.exc_info())
        return _fail("internal error (a bug in harness); the recorded history has been kept", EXIT_FAILED)


def _fail(sentence: str, code: int) -> int:
    print_error("harness", sentence)
    return code


def _module(name: str) -> ModuleType:
    return import_module(f"stormcellar.harness.commands.{name}")


def _overview() -> str:
    lines = [PURPOSE]
    for heading, commands in GROUPS.items():
        lines += ["", f"{heading}:", *[f"  {name:<12}{summary}" for name, summary in commands.items()]]
    return "\n".join(lines)


def _parser(words: Sequence[str]) -> argparse.ArgumentParser:
    parser = _Parser(
        prog="harness",
        usage="%(prog)s COMMAND [options]",
        description=_overview(),
        epilog=CODES,
        formatter_class=_WithoutCommands,
    )
    add_version(parser)
    subparsers = parser.add_subparsers(required=True, prog="harness", metavar="COMMAND")
    for name, summary in COMMANDS.items():
        subparser = subparsers.add_parser(name, help=summary)
        if words[:1] == [name]:
            command = _module(OPTIONS.get(name, name))
            command.add_to(subparser)
            if hasattr(command, "run"):  # the others have commands of their own, or are only options
                subparser.set_defaults(command=command.run)
            if subparser.epilog:  # which has lines of its own
                subparser.formatter_class = argparse.RawDescriptionHelpFormatter
    return parser
