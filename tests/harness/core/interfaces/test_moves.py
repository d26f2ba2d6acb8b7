"""Programs of moves, their text, and the deletion of a move."""

import random

import pytest

from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from tests.support.seeds import seeds

MOVES = (
    *("kill:primary", "kill:other", "pause:same", "partition:isolate@replica", "disk:full@others", "compact"),
    *("heal kill", "heal pause", "heal partition", "wait requests", "wait step", "compact there"),
    *("arm step:hold=sync.log", "arm power-step:crash-after=sync.b@crash-before=sync.a"),
)


def programs(seed):
    chance = random.Random(seed)
    for _ in range(600):
        try:
            yield parse_program("; ".join(chance.choices(MOVES, k=chance.randint(2, 6))))
        except ValueError:
            continue


@pytest.mark.parametrize("seed", seeds(3))
def test_text_gives_the_same_program(seed):
    valid = list(programs(seed))
    assert len(valid) > 10
    for program in valid:
        assert parse_program(text_of(program)) == program


@pytest.mark.parametrize(
    ("shorthand", "moves"),
    [
        ("kill", "kill; wait progress; wait requests; heal kill"),
        ("kill:other during pause:one", "pause:one; kill:other"),
        ("kill:same after pause:one", "pause:one; heal pause; kill:same"),
        ("contention with step:hold=sync.a then pause", "arm step:hold=sync.a; wait step; pause there"),
        ("kill with step:hold=sync.a then again", "arm step:hold=sync.a; kill; heal kill; wait step; kill"),
    ],
)
def test_shorthand_stands_for_moves(shorthand, moves):
    assert text_of(parse_program(moves)) == shorthand


@pytest.mark.parametrize(
    ("number", "rest"),
    [
        (0, "pause:replica after kill:majority"),
        (1, "pause:same after disk:full@replica"),
        (2, "kill:others during disk:full@replica"),
    ],
)
def test_deletion_keeps_the_other_moves(number, rest):
    program = parse_program("disk:full@replica; kill:others; heal kill; heal disk; pause:same")
    assert text_of(program.without(number)) == rest


@pytest.mark.parametrize("seed", seeds(3))
def test_chain_keeps_its_situations(seed):
    plain = [program for program in programs(seed) if not program.arm]
    assert len(plain) > 3
    for parts in zip(plain, plain[1:], plain[2:], strict=False):
        chain = parse_program(text_of(Program.chain(parts)))
        assert chain.parts == list(parts)
        assert chain.situation.parts == [part.situation for part in parts]


@pytest.mark.parametrize(
    ("number", "rest"),
    [(0, "kill:other during pause:one"), (1, "clock, then kill:one"), (2, "clock, then pause:one")],
)
def test_deletion_keeps_the_other_situations(number, rest):
    assert text_of(parse_program("clock, then kill:other during pause:one").without(number)) == rest
