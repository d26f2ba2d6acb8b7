"""The same descriptions, for a planner without its preferences.

Each process of a search imports its description, and importing this module replaces the planner's choices.
"""

from benchmarks.planted.raft import Raft
from benchmarks.planted.streams import Streams
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled
from stormcellar.harness.servers.model.steps import StepCoverage
from stormcellar.harness.servers.strategies import grammar
from stormcellar.harness.servers.strategies.grammar import Grammar
from stormcellar.harness.servers.strategies.rounds import planner


class UniformRaft(Raft):
    pass


class UniformStreams(Streams):
    pass


def any_fault(self, faults, seed):
    return choice(seed, faults)


def any_single(self, language, fits, tried, seed):
    programs = [program for programs in language.singles.values() for program in programs]
    return next(filter(fits, shuffled(fork(seed, "any"), programs)), None)


def any_step(self, fits, seed):
    candidates = [(name, kept) for name, step in self.by_name.items() for kept in step.kept if fits(kept)]
    return choice(seed, candidates) if candidates else None


Grammar.opening = Grammar.pick = any_fault
grammar.OVERLAPS = (True, False)
planner.RoundPlanner._single = any_single
planner.FirstPass.owed = lambda self, planned, seed: []
planner.at_leader = lambda grammar: []
StepCoverage.next = any_step
