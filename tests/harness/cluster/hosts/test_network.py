"""Partitions and packets in a lab, seen from sockets of our own on its hosts."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import pytest
import trio

from stormcellar.harness.core.interfaces.cluster import ClusterError, Grudge, PacketConditions
from stormcellar.harness.hosts.netns import lab
from stormcellar.nemesis.grudge import bisect, complete, one_way
from stormcellar.nemesis.partition import draw_cut
from tests.support.agents import cut_sessions
from tests.support.network_bench import (
    HEARD_WITHIN_S,
    NODES,
    PORT,
    SILENT_S,
    TIMEOUT_S,
    Bench,
    Stage,
    at,
    came_through,
    listener,
    transfer_s,
    unheard,
)

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd", "iptables"),
]


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    runtime = tmp_path_factory.mktemp("network")
    made = lab.up("storm", len(NODES), runtime)
    try:
        stage = Stage(made)
        stage.thread.start()
        assert stage.ready.wait(TIMEOUT_S)
        yield stage
        stage.token.run_sync_soon(stage.enough.set)
        stage.thread.join()
    finally:
        lab.down("storm", runtime)


def grudges() -> list[Grudge]:
    drawn = draw_cut("random", NODES, 7).grudge
    return [
        complete(bisect(NODES)),
        one_way(NODES[:1], NODES[1:]),
        {node: frozenset(sources) for node, sources in drawn.items()},
        complete(((NODES[0],), (NODES[1],), NODES[2:])),
    ]


def test_cut_replaces_earlier_cut(stage: Stage) -> None:
    """Includes a cut that lasts while all SSH sessions are killed, and is healed afterwards."""

    async def scene(bench: Bench) -> None:
        for grudge in grudges():
            evidence = await bench.cut(grudge)
            links = sum(map(len, grudge.values()))
            assert evidence.took_effect
            assert evidence.detail == (
                f"{links} links cut; {links} of them dropped all probes; "
                f"probes passed over {12 - links} of the {12 - links} others"
            )
            assert cut_sessions(bench.lab) >= len(NODES)
            assert unheard(bench) == grudge
        evidence = await bench.heal()
        assert evidence.took_effect
        assert evidence.detail.startswith(
            "10 of 10 cut links dropped 10 packets; probes pass over 10 of them"
        )
        assert unheard(bench) == {}
        assert not (await bench.heal()).took_effect

    stage.play(scene)


@pytest.mark.parametrize("is_used", [True, False])
def test_cut_is_limited_to_ports(stage: Stage, is_used: bool) -> None:
    async def scene(bench: Bench) -> None:
        with at(bench.lab, "n1", lambda: listener("10.77.0.1")):
            await bench.cut_ports(complete((("n1",), ("n2",))), [PORT if is_used else PORT + 1])
            with at(bench.lab, "n2", socket.socket) as caller:
                caller.settimeout(0.3 if is_used else TIMEOUT_S)
                assert bool(caller.connect_ex(("10.77.0.1", PORT))) == is_used
            evidence = await bench.heal()
        assert (evidence.took_effect, bool(evidence.remedy)) == (is_used, not is_used)
        assert unheard(bench) == {}

    stage.play(scene)


def test_heal_unused_cut(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        await bench.cut(one_way(["n1"], ["n2"]))
        evidence = await bench.heal()
        assert (evidence.took_effect, evidence.detail[:40]) == (
            False,
            "0 of 1 cut links dropped 0 packets; prob",
        )
        assert not (await bench.cut({"n1": frozenset()})).took_effect
        with pytest.raises(ClusterError, match=r"^there is no node 'n9'; the nodes are n1, n2, n3, n4$"):
            await bench.cut({"n1": frozenset({"n9"})})

    stage.play(scene)


def test_open_connection_survives_cut(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        door = at(bench.lab, "n1", lambda: listener("10.77.0.1"))
        caller = at(bench.lab, "n2", lambda: socket.create_connection(("10.77.0.1", PORT)))
        answerer, _ = door.accept()
        await bench.cut(complete((("n1",), ("n2",))))
        caller.send(b"during")
        answerer.settimeout(SILENT_S)
        with pytest.raises(TimeoutError):
            answerer.recv(10)
        assert (await bench.heal()).took_effect
        answerer.settimeout(TIMEOUT_S)
        assert await trio.to_thread.run_sync(answerer.recv, 10) == b"during"
        for sock in (door, caller, answerer):
            sock.close()

    stage.play(scene)


FOREIGN = (
    "-N OTHERS",
    "-A OTHERS -s 10.77.0.2 -j RETURN",
    "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "-A INPUT -s 10.77.0.2 -p tcp --dport 7000 -j ACCEPT",
    "-A INPUT -m comment --comment stormcellar -j OTHERS",
    "-A OUTPUT -d 10.77.0.3 -j OTHERS",
)


def test_faults_heal_independently(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        for rule in FOREIGN:
            await bench.on("n1", "iptables", *rule.split())
        before = await bench.rules("n1")
        await bench.cut(complete((("n1",), NODES[1:])))
        await bench.on("n1", "iptables", "-I", "INPUT", "-s", "10.77.0.4", "-j", "OTHERS")
        await bench.cut_clients(("n1",))
        await bench.shape(("n2", "n3"), PacketConditions(loss=0.5))
        await bench.cut(complete((("n1", "n2"), NODES[2:])))
        during = await bench.rules("n1")
        assert during[during.index(f"-A {HOOKS[0]}") - 1].startswith(
            ":"
        )  # no packet passes before the last cut
        assert [line for line in during if "STORMCELLAR" not in line and "10.77.0.4" not in line] == before
        for heal, gone in (
            (bench.heal_clients, "STORMCELLAR-CLIENTS STORMCELLAR-ANSWERS"),
            (bench.heal, "STORMCELLAR-CUT"),
            (bench.unshape, "STORMCELLAR-LOSS"),
        ):
            was = await bench.rules("n1")
            await heal()
            assert await bench.rules("n1") == [
                line for line in was if not any(name in line for name in gone.split())
            ]
        await bench.on("n1", "iptables", "-D", "INPUT", "1")
        assert await bench.rules("n1") == before
        await bench.on("n1", "iptables", "-F")
        await bench.on("n1", "iptables", "-X")

    stage.play(scene)


HOOKS = ("INPUT -m comment --comment stormcellar -j STORMCELLAR-CUT",)


def test_agent_end_undoes_network_faults(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        await bench.cut(complete(bisect(NODES)))
        await bench.cut_clients(NODES)
        await bench.shape(NODES, PacketConditions(loss=0.3, rate_kbit=2000))
        undone = await bench.agents["n2"].aclose()
        assert undone == [
            "STORMCELLAR-LOSS: removed, with 6 rules",
            "eth0: our qdisc removed",
            "STORMCELLAR-CLIENTS and STORMCELLAR-ANSWERS: removed, with 12 rules",
            "STORMCELLAR-CUT: removed, with 2 rules",
        ]
        await bench.take("n2")
        await bench.heal()
        await bench.heal_clients()
        await bench.unshape()

    stage.play(scene)


def test_cut_of_controller_is_refused(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        for operation, args in (
            ("cut", {"peers": {"me": "10.77.0.254"}}),
            ("shape", {"peers": {}, "losing": {"me": "10.77.0.254"}, "behaviour": {"loss": 1}}),
        ):
            with pytest.raises(ClusterError, match=r"^n1: cannot drop packets from me \(10.77.0.254\): "):
                await bench.ask("n1", operation, args)
        with pytest.raises(ClusterError, match=r"^n1: cannot cut off port 22: "):
            await bench.ask("n1", "cut-clients", {"port": 22, "nodes": ["10.77.0.2"]})

    stage.play(scene)


def test_cut_clients_from_some_nodes(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        doors = {
            node: at(bench.lab, node, partial(listener, bench.addresses()[node])) for node in ("n1", "n2")
        }
        kept = bench.lab.client.dial("10.77.0.1", PORT, HEARD_WITHIN_S)
        inside, _ = doors["n1"].accept()
        evidence = await bench.cut_clients(("n1",))
        assert (evidence.took_effect, evidence.detail) == (
            True,
            "drop the packets of clients, and do not answer: n1",
        )
        assert unheard(bench) == {}
        peer = at(bench.lab, "n3", lambda: socket.create_connection(("10.77.0.1", PORT), HEARD_WITHIN_S))
        with pytest.raises(TimeoutError):
            bench.lab.client.dial("10.77.0.1", PORT, SILENT_S)
        bench.lab.client.dial("10.77.0.2", PORT, HEARD_WITHIN_S).close()
        kept.send(b"question")
        inside.send(b"answer")
        for end in (kept, inside):
            end.settimeout(SILENT_S)
            with pytest.raises(TimeoutError):
                end.recv(10)
        evidence = await bench.heal_clients()
        assert evidence.took_effect
        assert evidence.detail.endswith("packets from and to clients were dropped; answering again: n1")
        for end, said in ((inside, b"question"), (kept, b"answer")):
            end.settimeout(TIMEOUT_S)
            assert await trio.to_thread.run_sync(end.recv, 10) == said
        assert not (await bench.heal_clients()).took_effect
        for sock in (*doors.values(), kept, inside, peer):
            sock.close()

    stage.play(scene)


def test_cut_clients_twice(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        assert (await bench.cut_clients(("n1", "n2"))).took_effect
        assert (await bench.cut_clients(("n3",))).took_effect
        with pytest.raises(ConnectionRefusedError):
            bench.lab.client.dial("10.77.0.1", PORT, HEARD_WITHIN_S)
        with pytest.raises(TimeoutError):
            bench.lab.client.dial("10.77.0.3", PORT, SILENT_S)
        assert (await bench.heal_clients()).detail.endswith("; answering again: n3")

    stage.play(scene)


def test_packet_loss_is_counted(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        evidence = await bench.shape(("n1",), PacketConditions(loss=0.3))
        assert evidence.took_effect
        assert came_through(bench, "n1", "n2") == pytest.approx(700, abs=120)
        assert came_through(bench, "n2", "n1") == 1000
        evidence = await bench.unshape()
        assert evidence.took_effect
        assert " of 1000 packets were lost; now: a round takes " in evidence.detail
        assert came_through(bench, "n1", "n2") == 1000
        assert not (await bench.unshape()).took_effect

    stage.play(scene)


def test_limited_rate_between_nodes(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        before = await bench.on("n1", "tc", "qdisc", "show")
        assert (await bench.shape(("n1",), PacketConditions(rate_kbit=500))).took_effect
        assert transfer_s(bench, "n1", "10.77.0.2") > 2
        assert transfer_s(bench, "n2", "10.77.0.1") < 1.5
        assert transfer_s(bench, "n1", "10.77.0.254") < 1.5
        assert (await bench.unshape()).took_effect
        assert await bench.on("n1", "tc", "qdisc", "show") == before
        assert transfer_s(bench, "n1", "10.77.0.2") < 1.5

    stage.play(scene)


BY_NETEM = (
    PacketConditions(delay_ms=40, jitter_ms=8),
    PacketConditions(duplicate=0.3),
    PacketConditions(delay_ms=40, reorder=0.3),
    PacketConditions(corrupt=0.3),
)


@pytest.fixture(scope="module")
def refusal() -> str:
    """The error of a fault that needs netem. It is empty if the kernel, which the lab shares, has netem."""
    probe = ["unshare", "-n", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"]
    if subprocess.run(probe, capture_output=True, check=False).returncode == 0:
        return ""
    return "the kernel has no netem: run modprobe sch_netem, or use a kernel that has it"


def test_netem_effect_or_refusal(stage: Stage, refusal: str) -> None:
    async def scene(bench: Bench) -> None:
        before = await bench.on("n1", "tc", "qdisc", "show")
        for behaviour in BY_NETEM:
            said = ""
            try:
                assert (await bench.shape(("n1",), behaviour)).took_effect
                await bench.unshape()
            except ClusterError as error:
                said = str(error)
            assert said == (f"n1: {refusal}" if refusal else "")
            assert await bench.on("n1", "tc", "qdisc", "show") == before

    stage.play(scene)


def test_distances_or_refusal(stage: Stage, refusal: str) -> None:
    async def scene(bench: Bench) -> None:
        before = await bench.on("n1", "tc", "qdisc", "show")
        said = ""
        try:
            evidence = await bench.set_apart({"n1": {"n2": 40.0, "n3": 10.0}, "n2": {"n1": 20.0}})
            assert evidence.took_effect, evidence
            assert evidence.detail.startswith("rounds: n1->n2 6")
            assert (await bench.bring_together()).took_effect
        except ClusterError as error:
            said = str(error).partition(": ")[2]
        assert said == refusal
        assert await bench.on("n1", "tc", "qdisc", "show") == before

    stage.play(scene)


def test_foreign_qdisc_stays(stage: Stage) -> None:
    async def scene(bench: Bench) -> None:
        await bench.on("n1", "tc", "qdisc", "add", "dev", "eth0", "root", "handle", "7:", "pfifo")
        before = await bench.on("n1", "tc", "qdisc", "show")
        with pytest.raises(ClusterError, match=r"^n1: eth0 has a foreign qdisc, pfifo 7:, which is"):
            await bench.shape(("n1",), PacketConditions(rate_kbit=1000))
        assert await bench.on("n1", "tc", "qdisc", "show") == before
        await bench.on("n1", "tc", "qdisc", "del", "dev", "eth0", "root")

    stage.play(scene)


def test_cut_ipv6_addresses(stage: Stage) -> None:
    addresses = {node: f"fd00:77::{i}" for i, node in enumerate(NODES, start=1)}

    async def scene(bench: Bench) -> None:
        sites = bench.sites
        for node in NODES:
            await bench.on(node, "ip", "addr", "add", f"{addresses[node]}/64", "dev", "eth0", "nodad")
        bench.sites = {node: replace(site, address=addresses[node]) for node, site in sites.items()}
        evidence = await bench.cut(one_way(["n1", "n2"], ["n3"]))
        assert evidence.detail.endswith("probes passed over 10 of the 10 others")
        assert evidence.took_effect
        assert unheard(bench) == {"n1": {"n3"}, "n2": {"n3"}}
        assert not [line for line in await bench.rules("n1") if "STORM" in line]
        assert (await bench.heal()).took_effect
        assert (await bench.shape(("n3",), PacketConditions(loss=0.5))).took_effect
        await bench.unshape()
        assert not [line for line in await bench.rules("n1", "ip6tables-save") if "STORM" in line]
        bench.sites = sites
        for node in NODES:
            await bench.on(node, "ip", "addr", "del", f"{addresses[node]}/64", "dev", "eth0")

    stage.play(scene)
