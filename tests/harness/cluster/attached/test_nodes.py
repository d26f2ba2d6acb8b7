"""The judge of exits, with a manager that the test controls."""

from __future__ import annotations

import pytest

from stormcellar.checkers.notes import Departure
from stormcellar.harness.cluster.attached.manager import Exit, Program
from stormcellar.harness.cluster.attached.nodes import AttachedNodes
from stormcellar.harness.core.runner.deaths import Deaths


class Manager:
    """It has one node with one program, and restarts that after each exit if it `restarts`."""

    noun = "unit"

    def __init__(self) -> None:
        self.clock_s, self.restarts = 1.0, True
        self.program = Program("db", "up", self.clock_s)
        self.reported: list[Exit] = []
        self.log: list[tuple[float, str]] = []

    def exit(self, status, line="", is_reported=True):
        self.log.append((self.clock_s + 1, line))
        self.reported += [Exit("db", self.clock_s + 2, status)] if is_reported else []
        self.clock_s += 3
        self.program = self.program._replace(state="down", status=status)
        if self.restarts:
            self.program = Program("db", "up", self.clock_s)

    async def now_s(self, node):
        return self.clock_s

    async def inspect(self):
        return {"n1": [self.program]}

    async def exits(self, node, since_s):
        return self.reported

    async def last_lines(self, node, program, since_s, until_s):
        return [line for at_s, line in self.log if since_s <= at_s <= (until_s or self.clock_s)]

    async def end(self, nodes, is_graceful):
        self.exit(-9, is_reported=False)

    async def start(self, nodes):
        self.clock_s += 1
        self.program = Program("db", "up", self.clock_s)
        return ()

    async def freeze(self, nodes, is_frozen):
        self.program = self.program._replace(state="paused" if is_frozen else "up")


@pytest.fixture
async def attached():
    """The node has crashed once before the run."""
    manager, deaths = Manager(), Deaths()
    manager.exit(-6, "panic: long ago")
    nodes = AttachedNodes(manager, ["n1"], deaths)
    await nodes.begin()
    deaths.is_supervised = True
    return manager, nodes, deaths


def judged(deaths):
    return [(each.exit.status, list(each.exit.lines)) for each in deaths.unhandled]


async def test_each_exit_has_its_own_log(attached):
    manager, nodes, deaths = attached
    manager.exit(1, "restarting for maintenance")
    manager.exit(-11)
    await nodes.look()
    await nodes.look()
    assert judged(deaths) == [(1, ["restarting for maintenance"]), (-11, [])]


async def test_kill_from_outside_fails_the_run(attached):
    manager, nodes, deaths = attached
    manager.exit(-9)
    await nodes.look()
    assert (judged(deaths), len(deaths.unexpected())) == ([], 1)


async def test_forgotten_exit_has_no_status(attached):
    manager, nodes, deaths = attached
    manager.exit(-11, is_reported=False)
    await nodes.look()
    assert judged(deaths) == [(None, [])]


async def test_late_report_of_our_kill(attached):
    manager, nodes, deaths = attached
    manager.restarts = False
    assert (await nodes.end(["n1"], is_graceful=False)).took_effect
    manager.reported.append(Exit("db", manager.clock_s + 0.5, -9))
    await nodes.start(["n1"])
    assert (judged(deaths), deaths) == ([], {})


async def test_watchdog_ends_frozen_node(attached):
    manager, nodes, deaths = attached
    await nodes.pause(["n1"])
    manager.exit(-6)
    await nodes.resume(["n1"])
    assert (judged(deaths), deaths, nodes.thawed(["n1"])) == ([], {}, ["n1"])


class SideManager(Manager):
    """Its program is the second one of the node, and only that one exits."""

    async def inspect(self):
        return {"n1": [Program("server", "up", 1.0), self.program]}


@pytest.mark.parametrize(
    ("kind", "status", "ran_s", "is_excused"),
    [
        (SideManager, 6, 0, True),
        (SideManager, 6, 60, False),
        (SideManager, -11, 0, False),
        (Manager, 6, 0, False),
    ],
)
async def test_helper_may_start_too_early(kind, status, ran_s, is_excused):
    manager, deaths = kind(), Deaths()
    nodes = AttachedNodes(manager, ["n1"], deaths)
    await nodes.begin()
    deaths.is_supervised = True
    await nodes.end(["n1"], is_graceful=False)
    deaths.recovered(["n1"])
    manager.clock_s += ran_s
    manager.exit(status)
    await nodes.look()
    assert bool(judged(deaths)) != is_excused


async def test_note_names_the_one_of_several_units():
    manager, deaths = SideManager(), Deaths()
    nodes = AttachedNodes(manager, ["n1"], deaths)
    await nodes.begin()
    for _ in range(2):
        manager.exit(-11)
        await nodes.look()
    assert deaths.notes == ["the unit db of n1 ended by itself, and its restart policy starts it again"]


async def drilled(restarts=True, has_had_fault=True):
    manager, deaths = Manager(), Deaths()
    nodes = AttachedNodes(manager, ["n1"], deaths, is_drill=True)
    await nodes.begin()
    manager.restarts, deaths.is_supervised, deaths.has_had_fault = restarts, True, has_had_fault
    return manager, nodes, deaths


@pytest.mark.parametrize("restarts", [True, False])
@pytest.mark.parametrize("status", [0, 6, -2, -9, -15])
async def test_deliberate_exit_belongs_to_incident(status, restarts):
    manager, nodes, deaths = await drilled(restarts)
    manager.exit(status, "the lease is about to expire")
    await nodes.look()
    assert deaths.departures == [Departure("n1", "the unit of n1", status, stays_down=not restarts)]
    assert (judged(deaths), deaths, bool(nodes.left_down("n1"))) == ([], {}, not restarts)


@pytest.mark.parametrize(
    ("status", "line", "has_had_fault"),
    [(-11, "", True), (-6, "", True), (2, "panic: index out of range", True), (6, "", False)],
)
async def test_crash_in_drill_is_judged(status, line, has_had_fault):
    """So is any exit before the first fault. We do not start the node in either case."""
    manager, nodes, deaths = await drilled(restarts=False, has_had_fault=has_had_fault)
    manager.exit(status, line)
    await nodes.look()
    assert [(each.exit.status, each.needs_start) for each in deaths.unhandled] == [(status, False)]
    assert deaths.departures == []


@pytest.mark.parametrize("has_served", [True, False])
async def test_failed_start_is_no_fence(has_served):
    manager, nodes, deaths = await drilled(restarts=False)
    assert (await nodes.end(["n1"], is_graceful=False)).stranded == ["n1"]
    await nodes.start(["n1"])
    if has_served:
        nodes.note_serving("n1")
    manager.exit(1)
    await nodes.look()
    assert (bool(deaths.departures), bool(deaths.stayed_down())) == (has_served, not has_served)


@pytest.mark.parametrize("has_had_fault", [True, False])
async def test_reboot_is_no_exit(has_had_fault):
    manager, nodes, deaths = await drilled(has_had_fault=has_had_fault)
    manager.program = Program("db", "up", 60.0, boot="second")
    await nodes.look()
    assert deaths.departures == ([Departure("n1", is_reboot=True)] if has_had_fault else [])
    assert (judged(deaths), bool(deaths.unexpected())) == ([], not has_had_fault)
