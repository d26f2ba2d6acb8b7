"""`harness lab`: starts and stops labs, which are hosts in network namespaces or virtual machines."""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from typing import Final

from stormcellar.escape import print_error
from stormcellar.harness.commands.exit_codes import EXIT_FAILED
from stormcellar.harness.core.interfaces.cluster import by_step
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.layout import DEFAULT_NAME, HOSTS_MAX, RUNTIME, LabError, directory_of
from stormcellar.whole_number import whole

HOSTS_DEFAULT: Final = 5
MACHINES_DEFAULT: Final = 3


def add_to(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(required=True, metavar="ACTION")
    up = actions.add_parser("up", help="start a lab, which runs until it is stopped")
    up.add_argument(
        "--hosts",
        type=whole(1, HOSTS_MAX),
        metavar="N",
        help=f"the number of hosts (default: {HOSTS_DEFAULT}, or {MACHINES_DEFAULT} virtual machines)",
    )
    up.add_argument(
        "--vagrant",
        action="store_true",
        help="start virtual machines for --cluster vagrant; this takes minutes",
    )
    up.set_defaults(command=_up)
    down = actions.add_parser("down", help="stop a lab, or remove what is left of one")
    down.add_argument("--all", action="store_true", help="stop all labs on this machine")
    down.set_defaults(command=_down)
    status = actions.add_parser("status", help="list the labs on this machine")
    status.set_defaults(command=_status)
    ssh = actions.add_parser(
        "ssh",
        help="open a shell or run a command on a host of a lab",
        description="Open a shell on a host of a lab, or run a command. A single argument is interpreted by "
        "the shell of the host; several are a program and its arguments.",
    )
    ssh.set_defaults(command=_ssh)
    for action in (up, down, ssh):
        action.add_argument(
            "--name", type=_name, default=DEFAULT_NAME, help="name of the lab (default: %(default)s)"
        )
    ssh.add_argument("host", metavar="HOST")
    ssh.add_argument("words", nargs=argparse.REMAINDER, metavar="COMMAND").required = False


def _name(text: str) -> str:
    try:
        directory_of(text, RUNTIME)
    except LabError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def _up(args: argparse.Namespace, words: Sequence[str]) -> int:
    count = args.hosts or (MACHINES_DEFAULT if args.vagrant else HOSTS_DEFAULT)
    if args.vagrant:
        logs = directory_of(args.name, RUNTIME) / "logs"
        print(f"new virtual machines take minutes to start; their logs are in {logs}", file=sys.stderr)
    made = lab.up(args.name, count, machines=args.vagrant, on_progress=_print_steps)
    print(f"lab {made.name} is up: {', '.join(host.name for host in made.hosts)}")
    return 0


def _print_steps(steps: Mapping[str, str]) -> None:
    print("; ".join(f"{names}: {step}" for names, step in by_step(steps)), file=sys.stderr)


def _down(args: argparse.Namespace, words: Sequence[str]) -> int:
    names = [running.name for running in lab.list_labs()] if args.all else [args.name]
    code = 0
    for name in names:
        try:
            print(f"lab {name} is down" if lab.down(name) else f"there is no lab {name}")
        except LabError as error:  # the others are stopped anyway
            print_error("harness", str(error))
            code = EXIT_FAILED
    return code


def _status(args: argparse.Namespace, words: Sequence[str]) -> int:
    labs = lab.list_labs()
    for running in labs:
        hosts = "" if running.hosts is None else f", hosts: {running.hosts}"
        remedy = (
            "" if running.condition in ("up", "coming up") else f" (harness lab down --name {running.name})"
        )
        print(f"{running.name}: {running.condition}{hosts}{remedy}")
    if not labs:
        print("there is no lab")
    return 0


def _ssh(args: argparse.Namespace, words: Sequence[str]) -> int:
    there = lab.find(args.name)
    names = [host.name for host in there.layout.hosts]
    if args.host not in names:
        raise LabError(f"lab {there.name} has no host {args.host}; its hosts are {', '.join(names)}")
    if shutil.which("ssh") is None:
        raise LabError("the program ssh is missing: apt-get install openssh-client")
    enter = ["nsenter", f"--net={there.client.path}", "ssh", "-F", str(there.layout.ssh_config), args.host]
    line = args.words if len(args.words) < 2 else [shlex.join(args.words)]
    os.execvp("nsenter", [*enter, "--", *line] if line else enter)
