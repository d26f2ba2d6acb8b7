"""Nodes may move, and copies of their directories never harm the cluster that they came from."""

import pytest

from stormcellar.store.core.identity.restoring import restored
from stormcellar.store.core.machine import FromPeer, Persist
from stormcellar.store.core.messages import (
    Done,
    Get,
    LastSeen,
    MembershipUpdate,
    OwnershipRefused,
    PushUpdates,
    Put,
)
from tests.support.addressed import AddressedDriver, Config
from tests.support.scripted_driver import BEGIN

READ = Get("owner", "linearizable", revisions=True)
MEMBERS = {"first": ("n1", "n2", "n3"), "changed": ("n1", "n2", "n4", "n5")}
members = pytest.mark.parametrize("members", MEMBERS)
releases = pytest.mark.parametrize("release", ["0.8", "today"])


def new(address):
    return f"new-{address}"


def write(cluster, address, value):
    assert isinstance(cluster.call(address, Put("owner", value, "linearizable"), 15_000), Done)


def read(cluster, address):
    return cluster.call(address, READ, 15_000).value


def running(members="first"):
    cluster = AddressedDriver()
    if members == "changed":
        for name in ("n4", "n5"):
            assert isinstance(cluster.join(name, by="n1"), Done)
        assert isinstance(cluster.admin("n1", "leave", node="n3"), Done)
        cluster.run_for(2)
        cluster.stop("n3")
    write(cluster, "n1", b"ann")
    cluster.run_for(5)
    return cluster


def stopped(members="first", release="today"):
    cluster = running(members)
    for name in MEMBERS[members]:
        cluster.stop(name)
    cluster.messages.clear()
    if release == "0.8":
        cluster.as_of_release_0_8(MEMBERS[members])
    return cluster


def copy(cluster, names, edits):
    """`edits` says which addresses the operator changes: "all", only the node's "own", only those of its
    "peers", or "none"."""
    for name in names:
        config = cluster.configs[name]
        if edits in ("all", "peers"):
            peers = {peer: new(address) for peer, address in config.peers.items()}
            config = Config(name, peers, tuple(map(new, config.seeds)))
        advertise = name if edits in ("peers", "none") else ""
        cluster.copy(name, new(name), config._replace(advertise=advertise))
    cluster.calls.clear()
    return [*map(new, names)]


def start(cluster, addresses, pause_s=0):
    for address in addresses:
        cluster.restart(address)
        cluster.run_for(pause_s)


def restore(cluster, addresses):
    for address in addresses:
        disk = cluster.disks[address]
        for key, record in restored(disk, 77, (BEGIN + cluster.now) // 1_000):
            disk.keep(Persist(0, key, record))


def assert_unharmed(cluster, names):
    for name in names:
        assert not cluster.nodes[name].counters["event_directory-refused"]
        assert cluster.nodes[name].status()["standing"] == "serves"
    sent_to_copies = {kind for source, target, kind in cluster.calls if source in names and "new" in target}
    assert sent_to_copies <= {LastSeen, OwnershipRefused}
    assert [read(cluster, name) for name in names] == [b"ann"] * len(names)


@members
@releases
@pytest.mark.parametrize("edits", ["all", "own", "peers", "none"])
@pytest.mark.parametrize("order", ["original first", "copies first", "copies first, reversed"])
def test_copies_without_restore(members, release, edits, order):
    cluster, names = stopped(members, release), MEMBERS[members]
    copies = copy(cluster, names, edits)
    if order == "original first":
        start(cluster, names)
        cluster.run_for(3)
    start(cluster, copies)
    cluster.run_for(4)
    for address in copies:
        cluster.ask(address, Put("owner", b"copy", "linearizable"), lambda response: None, 20_000)
        cluster.ask(address, Put("cell", b"copy", "quorum"), lambda response: None, 20_000)
    if order != "original first":
        start(cluster, names[::-1] if "reversed" in order else names, pause_s=8)
    cluster.run_for(5)
    assert_unharmed(cluster, names)
    assert cluster.call("n1", Get("cell", "all")).value is None
    if edits == "all":
        assert read(cluster, copies[-1]) == b"copy"
        assert not [call for call in cluster.calls if ("new" in call[0]) != ("new" in call[1])]


@pytest.mark.parametrize("edits", ["own", "none"])
def test_copy_of_idle_running_node(edits):
    """Its history is the same as that of the original."""
    cluster = running()
    start(cluster, copy(cluster, ["n2"], edits), pause_s=30)
    assert_unharmed(cluster, MEMBERS["first"])


@pytest.mark.parametrize("edits", ["peers", "none"])
@pytest.mark.parametrize("other", ["n2", "n4"])
def test_copy_spreads_no_addresses(edits, other):
    """The copy of n1 passes for its original, and knows where the other copy is."""
    cluster, names = stopped("changed"), MEMBERS["changed"]
    start(cluster, [*copy(cluster, ["n1"], edits), *copy(cluster, [other], "all")], pause_s=3)
    start(cluster, names)
    cluster.run_for(45)
    assert_unharmed(cluster, names)


def test_gossip_spreads_no_configuration():
    """A copy that announces its original's address would otherwise get responses at its real one."""
    cluster = stopped()
    cluster.configs["n1"] = Config("n1", {"n2": "elsewhere", "n3": "n3"})
    cluster.restart("n1")
    configured = MembershipUpdate("n2", "suspect", 0, "outdated", 0, "n3")
    cluster.step("n1", FromPeer("n3", PushUpdates((configured,))))
    member = cluster.nodes["n1"].member("n2")
    assert (member.state, member.address) == ("suspect", "elsewhere")


def test_status_explains_the_copies():
    cluster = stopped()
    start(cluster, [*copy(cluster, MEMBERS["first"], "own"), "n1"], pause_s=5)
    strangers = cluster.nodes["n1"].status()["strangers"]
    assert sorted(stranger["address"] for stranger in strangers) == ["new-n1", "new-n2", "new-n3"]
    assert all("kv restore" in stranger["reason"] for stranger in strangers)


@members
@releases
@pytest.mark.parametrize("edits", ["all", "own"])
def test_restored_copies_are_strangers(members, release, edits):
    """Not even a single copy whose original is down gets in."""
    cluster, names = stopped(members, release), MEMBERS[members]
    copies = copy(cluster, names, edits)
    restore(cluster, copies)
    start(cluster, [*names[1:], copies[0]], pause_s=5)
    start(cluster, [names[0], *copies[1:]], pause_s=2)
    assert_unharmed(cluster, names)
    if edits == "all":
        assert [read(cluster, address) for address in copies] == [b"ann"] * len(copies)
    assert {cluster.nodes[address].identity.cluster_id for address in copies} == {77}


@members
def test_restore_after_mistaken_start(members):
    """The original has accused the copies, which only reached it after their wait."""
    cluster, names = stopped(members), MEMBERS[members]
    copies = copy(cluster, names, "own")
    start(cluster, copies, pause_s=1)
    start(cluster, names)
    cluster.run_for(10)
    assert cluster.nodes["new-n1"].is_older_copy
    for name, address in zip(names, copies, strict=True):
        cluster.stop(address)
        peers, seeds = cluster.configs[name].peers, cluster.configs[name].seeds
        cluster.configs[address] = Config(name, {peer: new(peer) for peer in peers}, tuple(map(new, seeds)))
    cluster.messages.clear()
    restore(cluster, copies)
    start(cluster, copies)
    cluster.run_for(10)
    assert [read(cluster, address) for address in copies] == [b"ann"] * len(copies)


def test_copy_that_missed_restore():
    """Its directory may be needed for a majority, so emptying it must not be the only advice."""
    cluster = stopped()
    copies = copy(cluster, MEMBERS["first"], "all")
    restore(cluster, copies[:1])
    start(cluster, copies, pause_s=2)
    for address in copies:
        assert "kv restore" in cluster.nodes[address].status()["strangers"][0]["reason"]


def test_copies_from_different_times():
    cluster = running()
    copies = copy(cluster, ["n1"], "all")
    write(cluster, "n1", b"bob")
    cluster.run_for(5)
    copies += copy(cluster, ["n2", "n3"], "all")
    restore(cluster, copies)
    start(cluster, copies)
    assert read(cluster, "new-n2") == b"bob"
    assert cluster.nodes["new-n1"].is_older_copy


@pytest.mark.parametrize("is_ahead", [False, True])
def test_revisions_grow_after_restore(is_ahead):
    cluster, names = running(), MEMBERS["first"]
    if is_ahead:
        assert isinstance(cluster.admin("n1", "revisions", above=str(1 << 52)), Done)
    copies = copy(cluster, names, "all")
    for number in range(20):
        write(cluster, names[number % 3], b"later")
    last = cluster.call("n1", READ).revision
    restore(cluster, copies)
    start(cluster, copies, pause_s=1)
    write(cluster, copies[0], b"restored")
    assert cluster.call(copies[1], READ).revision > last


@members
def test_nodes_move_one_at_a_time(members):
    """No configuration is edited, and the addresses outlast a restart of all nodes."""
    cluster, names = running(members), MEMBERS[members]
    for name in names:
        cluster.stop(name)
        start(cluster, copy(cluster, [name], "own"))
        assert cluster.nodes[new(name)].status()["awaits_admission"]
        assert read(cluster, new(name)) == b"ann"
        assert "awaits_admission" not in cluster.nodes[new(name)].status()
        cluster.run_for(5)
    for name in names:
        cluster.stop(new(name))
    start(cluster, map(new, names))
    assert [read(cluster, new(name)) for name in names] == [b"ann"] * len(names)
    assert cluster.nodes["new-n1"].counters["event_address-remembered"]


@members
def test_all_but_one_move(members):
    cluster, (kept, *others) = stopped(members), MEMBERS[members]
    addresses = [kept, *copy(cluster, others, "own")]
    start(cluster, addresses)
    assert [read(cluster, address) for address in addresses] == [b"ann"] * len(addresses)
    cluster.run_for(10)
    cluster.calls.clear()
    cluster.run_for(5)
    assert {target for _, target, _ in cluster.calls} <= {*addresses, "n3" if members == "changed" else kept}


@releases
def test_edit_wins_on_unmoved_node(release):
    """n2 knows no peer, so only n1 can make the contact."""
    cluster = stopped(release=release)
    cluster.copy("n2", "elsewhere", Config("n2", {"n1": "nowhere", "n3": "n3"}))
    cluster.configs["n1"] = Config("n1", {"n2": "elsewhere", "n3": "n3"})
    start(cluster, ["n1", "elsewhere"])
    assert read(cluster, "n1") == b"ann"
    assert cluster.nodes["n1"].counters["event_address-set-aside"] == 1


def test_upgrade_with_outdated_configuration():
    """All nodes had moved, so that only the stored addresses are right."""
    cluster, names = running(), MEMBERS["first"]
    for name in names:
        cluster.stop(name)
        start(cluster, copy(cluster, [name], "own"), pause_s=10)
    cluster.stop("new-n1")
    cluster.as_of_release_0_8(["new-n1"])
    cluster.restart("new-n1")
    assert read(cluster, "new-n1") == b"ann"
    for name in names:
        cluster.stop(new(name))
    cluster.as_of_release_0_8(map(new, names))
    start(cluster, map(new, names), pause_s=15)
    assert read(cluster, "new-n1") == b"ann"


@releases
def test_lone_edited_copy(release):
    """It finds none of its peers for a long time, while its own original is down."""
    cluster = stopped(release=release)
    start(cluster, ["n2", "n3", *copy(cluster, ["n1"], "all")], pause_s=60)
    start(cluster, ["n1"], pause_s=5)
    assert_unharmed(cluster, MEMBERS["first"])


@members
def test_edit_beside_outdated_peers(members):
    """All nodes have moved, which needed no edit. Then a seed that is down is added to their files."""
    cluster, names = running(members), MEMBERS[members]
    for name in names:
        cluster.stop(name)
        start(cluster, copy(cluster, [name], "own"), pause_s=10)
    for address in map(new, names):
        cluster.stop(address)
        config = cluster.configs[address]
        cluster.configs[address] = config._replace(seeds=(*config.seeds, "spare"))
    start(cluster, map(new, names))
    assert [read(cluster, new(name)) for name in names] == [b"ann"] * len(names)


def test_move_with_premature_edits():
    """The file of n1 already has the addresses that its peers will get later."""
    cluster = running()
    cluster.stop("n1")
    start(cluster, copy(cluster, ["n1"], "all"), pause_s=5)
    assert cluster.nodes["new-n1"].status()["awaits_admission"]


def test_late_peer_ends_the_silence():
    """n1 has waited in vain, and must not drop its responses to the first requests of n2."""
    cluster = stopped()
    start(cluster, ["n1"], pause_s=5.1)
    cluster.restart("n2")
    before = cluster.nodes["n1"].identity.runs
    cluster.run_for(0.02)
    assert cluster.nodes["n1"].identity.runs != before
