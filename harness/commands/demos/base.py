"""The interface of a demo: it runs the store, shows measurements, and makes claims about them.

A claim has a text, the figures for it, and whether they support it, which `harness demo NAME --assert` turns
into the exit code. All text in a demo's output is derived from the measurements of that run.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from rich.console import RenderableType

from stormcellar.harness.core.plan.plan import Plan, PlanError, node_names, versions
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts
from stormcellar.harness.one_run.assembly.catalog import Pieces

WIDTH: Final = 100
"""The maximum width of a demo's output, in columns."""


class DemoError(Exception):
    """The demo cannot be run; the message has the reason."""


class Claim(NamedTuple):
    text: str
    figures: str
    holds: bool


class Shown(NamedTuple):
    """The output: `parts` for people, `figures` (values of JSON) for programs."""

    parts: Sequence[RenderableType]
    figures: dict[str, Any]
    claims: Sequence[Claim]


class Conditions(NamedTuple):
    """The options of a demo. `tell` prints a line of progress; `argv` is the command line."""

    seed: int
    cluster: str = "sim"
    nodes_file: str = ""
    lab: str = ""
    tell: Callable[[str], None] = lambda line: None
    argv: tuple[str, ...] = ()

    def nodes(self, count: int) -> tuple[str, ...]:
        """The names of `count` nodes, on `ssh` the first ones of the file. Raises `PlanError` if it has
        fewer."""
        if self.cluster != "ssh":
            return node_names(count)
        names = tuple([host.name for host in read_hosts(Path(self.nodes_file))])
        if len(names) < count:
            raise PlanError(f"--nodes-file {self.nodes_file} names {len(names)} hosts; this needs {count}")
        return names[:count]

    def plan(self, demo: str, **settings: Any) -> Plan:
        """The plan for the part `demo` (NAME/PART), with these settings."""
        return Plan(
            cluster=self.cluster,
            nodes_file=self.nodes_file,
            lab=self.lab,
            seed=self.seed,
            demo=demo,
            argv=self.argv,
            versions=versions(),
            **settings,
        )


class Demo(NamedTuple):
    """`clusters` are those that it supports. `text` is its help. `assemble` returns the
    objects for the plan and the name of one of its parts, and raises KeyError or ValueError if there is no
    such part; None for a demo without run directories."""

    name: str
    summary: str
    text: str
    clusters: Sequence[str]
    run: Callable[[Conditions], Shown]
    assemble: Callable[[Plan, str], Pieces] | None = None
