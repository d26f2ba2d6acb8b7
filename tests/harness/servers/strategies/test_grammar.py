"""The programs that a search generates."""

from typing import ClassVar

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec, Trait
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.strategies.grammar import Grammar
from stormcellar.systems.etcd import Etcd
from tests.support.seeds import seeds

ETCD = {"system": "etcd", "cluster": "netns", "seed": 1}


class Fragile(Etcd):
    survives: ClassVar = {"power": False, "partition": False, "restart:storm": False, "files:flip": True}


def texts(given, sequences=200):
    grammar = Grammar(space_of(given), 3)
    singles = [program for programs in grammar.singles.values() for program in programs]
    return {text_of(program) for program in (*singles, *map(grammar.sequence, range(sequences))) if program}


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("seed", seeds(2))
def test_sequences_are_playable_and_survivable(seed, count):
    space = space_of(ETCD)
    grammar = Grammar(space, count)
    for program in map(grammar.sequence, range(100 * seed, 100 * seed + 100)):
        assert parse_program(text_of(program)) == program
        specs = [FaultSpec.parse(fault) for fault in program.faults]
        catalog.faults_for(specs, space.nodes(count), own=space.usual.own_faults).check_overlaps(program)
        traits = [grammar.trait(move.fault) for move in program.injections]
        assert 2 <= len(traits) <= 4
        assert traits.count(Trait.LOSES_DATA) <= (1 if count > 2 else 0)


def test_situations_need_no_entry():
    assert texts({**ETCD, "faults": ("kill", "disk:full", "restart:graceful")}, 600) >= {
        "kill:same during disk:full@replica",
        "restart:graceful@same after kill:replica",
        "kill:other during kill:replica",
    }


def test_only_promised_faults_are_generated():
    generated = texts({**ETCD, "system": f"{__name__}:Fragile"})
    assert [text for text in generated if "files" in text] == ["files:flip@replica"]
    assert not [
        text for text in generated for word in ("power", "partition", "wipe", "storm") if word in text
    ]


def test_given_faults_keep_their_targets():
    generated = texts({**ETCD, "nodes": ("a", "b", "c"), "faults": ("kill:all", "pause")})
    assert {"kill:all", "pause:primary", "kill:all after pause:replica"} <= generated
    assert {fault for text in generated for fault in parse_program(text).faults if "pause" not in fault} == {
        "kill:all"
    }
    assert "contention" not in generated


class NeverPaused(Etcd):
    survives: ClassVar = {"pause": False}


def test_delays_surround_recoveries():
    assert {"delay:short", "wipe:replica during delay:long"} <= texts(ETCD, 400)


def test_long_holds_need_surviving_pauses():
    generated = texts({**ETCD, "system": f"{__name__}:NeverPaused"})
    assert any(text.endswith("during delay:short") for text in generated)
    assert not any("delay:long" in text for text in generated)


def test_leader_loses_single_links():
    assert {"partition:bridge@primary", "partition:one-way@primary"} <= texts(ETCD, 0)


def test_slow_disks_vary_unless_named():
    assert "disk:slow=2000@primary" in texts(ETCD, 0)
    assert texts({**ETCD, "faults": ("disk:slow",)}, 0) == {"disk:slow"}


def test_successor_fails_as_well():
    assert {"kill:primary during kill:primary", "pause:primary during pause:primary"} <= texts(ETCD, 0)


class Managed(Etcd):
    search_managers = ("manager",)

    def commands(self, node, nodes):
        return {"manager": "sleep 600"}


class Misnamed(Managed):
    search_managers = ("manger",)


def test_servers_hang_under_managers():
    assert "program:pause-children=manager@primary" in texts({**ETCD, "system": f"{__name__}:Managed"}, 0)
    assert not any("program" in text for text in texts(ETCD))
    with pytest.raises(PlanError, match="search_managers"):
        texts({**ETCD, "system": f"{__name__}:Misnamed"})
