"""Only faults that the user has asked for lead to a cluster that needs root."""

import argparse
import shlex
from typing import ClassVar

import pytest

from stormcellar import Client, Database, fault
from stormcellar.harness.api.options import read_arguments
from stormcellar.harness.commands import doctor, run
from stormcellar.harness.core.plan.plan import replay_command
from stormcellar.harness.one_run.assembly.plan_defaults import complete, notes_on_defaults


class Registers(Client):
    def read(self, key): ...
    def write(self, key, value): ...


class Plain(Database):
    client = Registers

    def commands(self, node, nodes):
        return {"server": ["some-server"]}


class Compacting(Plain):
    @fault
    def compact(self, node): ...


class Replicated(Plain):
    run: ClassVar = {"faults": "partition,kill"}


class Clocked(Plain):
    run: ClassVar = {"faults": "kill,clock"}


def parsed(command, words):
    parser = argparse.ArgumentParser()
    command.add_to(parser)
    return parser.parse_args(words)


def words_of(options):
    return shlex.split(f"--system {__name__}:{options}")


@pytest.mark.parametrize(
    ("options", "cluster", "faults", "has_note"),
    [
        ("Plain", "local", "partition,kill,pause", True),
        ("Plain --nodes 1", "local", "kill,pause", True),
        ("Compacting", "local", "partition,kill,pause,compact", True),
        ("Replicated --nodes 1", "local", "kill", False),
        ("Plain --faults kill", "local", "kill", False),
        ("Plain --cluster netns", "netns", "partition,kill,pause,clock", False),
        ("Plain --lab mine", "netns", "partition,kill,pause,clock", False),
        ("Plain --faults clock", "netns", "clock", False),
        ("Plain --faults packets", "netns", "packets", False),
        ("Plain --faults partition,kill,pause,clock", "netns", "partition,kill,pause,clock", False),
        ("Plain --cluster local --faults packets", "local", "packets", False),
        ("Clocked --faults kill", "local", "kill", False),
        ("Clocked", "netns", "kill,clock", False),
        ("Clocked --cluster local", "local", "kill", True),
    ],
)
def test_cluster_follows_requested_faults(options, cluster, faults, has_note):
    given = run.given_settings(parsed(run, words_of(options)))
    plan = complete(given, ())
    assert (plan.cluster, ",".join(plan.faults)) == (cluster, faults)
    assert bool(notes_on_defaults(plan, given)) == has_note

    replayed = run.plan_of(parsed(run, shlex.split(replay_command(plan))[2:]), ())
    assert (replayed.cluster, replayed.faults) == (plan.cluster, plan.faults)

    examined = parsed(doctor, words_of(options))
    doctor._system(examined)
    doctor._check(examined)
    assert examined.cluster == cluster


@pytest.mark.parametrize(
    ("system", "options", "has_note"),
    [
        (f"{__name__}:Plain", {}, True),
        (f"{__name__}:Clocked", {"skip_faults": ["clock"]}, False),
        (Plain, {}, False),
        (Clocked(), {}, False),
    ],
)
def test_python_calls_stay_local(system, options, has_note):
    given, definition = read_arguments(system, None, options)
    plan = complete(given, (), definition)
    assert plan.cluster == "local"
    assert bool(notes_on_defaults(plan, given, definition)) == has_note


@pytest.mark.parametrize(
    ("given", "remedy"),
    [
        ({"system": f"{__name__}:Plain"}, "the cluster netns (needs root)"),
        ({"cluster": "local"}, "the cluster sim or netns (needs root)"),
        ({"system": f"{__name__}:Plain", "compose": "compose.yaml", "nodes": ("a",)}, "kill,pause,clock"),
    ],
)
def test_note_names_fault_and_remedy(given, remedy):
    (note,) = notes_on_defaults(complete(given, ()), given)
    assert "fault clock" in note
    assert note.endswith(remedy)
