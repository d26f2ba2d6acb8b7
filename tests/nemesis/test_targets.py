from __future__ import annotations

from collections.abc import Mapping
from typing import cast

import msgspec
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, Evidence
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.nemesis.base import nemesis_op
from stormcellar.nemesis.compose import Nemesis, make_faults
from stormcellar.nemesis.targets import (
    ROLE_LIMIT_S,
    SIZES,
    Target,
    check_roles,
    draw_nodes,
    nodes_of,
    parse_target,
    roles_of,
)
from tests.nemesis.test_faults import FIVE, Bare, fault, injections

seeds = st.integers(min_value=0, max_value=2**64 - 1)


@pytest.mark.parametrize(
    ("target", "sizes"),
    [
        ("one", [1, 1, 1, 1, 1, 1, 1]),
        ("minority", [1, 1, 1, 1, 2, 2, 3]),
        ("majority", [1, 2, 2, 3, 3, 4, 4]),
        ("all", [1, 2, 3, 4, 5, 6, 7]),
    ],
)
def test_target_sizes_by_node_count(target: str, sizes: list[int]) -> None:
    assert [SIZES[target](count) for count in range(1, 8)] == sizes


@given(seeds, st.sampled_from(sorted(SIZES)))
def test_drawn_nodes_are_deterministic(seed: int, size: str) -> None:
    drawn = draw_nodes(size, FIVE, seed, FIVE)
    assert len(drawn) == SIZES[size](5)
    assert drawn == [node for node in FIVE if node in drawn]
    assert drawn == draw_nodes(size, FIVE, seed, FIVE)


def test_target_draw_distribution() -> None:
    draws = [op.value for op in injections("clients", 200)]
    assert {draw["target"] for draw in draws} == {"one", "minority", "majority"}
    assert {tuple(draw["nodes"]) for draw in draws if draw["target"] == "one"} == {(node,) for node in FIVE}


def test_named_nodes_are_always_those() -> None:
    assert {tuple(op.value["nodes"]) for op in injections("kill:n4+n1", 9)} == {("n1", "n4")}


def test_no_text_is_default() -> None:
    assert parse_target("kill", None, ("one", "all"), FIVE) == ("one", "all")


@pytest.mark.parametrize("text", ["", "n1+", "n1+n9", "N1", "n1,n2"])
def test_target_that_is_unknown(text: str) -> None:
    with pytest.raises(ValueError, match=r"^kill:.* one, minority, majority, all, or nodes .* n1, n2, n3"):
        parse_target("kill", text, ("one",), FIVE)


@pytest.mark.parametrize("value", [None, {}, {"nodes": ["n1"]}, {"target": "one", "nodes": "n1"}])
def test_recorded_value_without_nodes(value: object) -> None:
    with pytest.raises(ValueError, match=r"Expected|missing"):
        nodes_of(Op(f="kill", value=value))


class Telling(Bare):
    """A cluster that reports other roles at each request."""

    name = "telling"
    role_names = ("primary", "spare")

    def __init__(self, *told: Mapping[str, tuple[str, ...]]) -> None:
        self.told = list(told)

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        return self.told.pop(0)


def aim(op: Op, cluster: object, spec: str = "kill:primary") -> Op:
    (fault,) = make_faults(map(FaultSpec.parse, [spec]), FIVE)
    return trio.run(fault.aimed, op, cast(Cluster, cluster))


def injection(spec: str, seed: int, f: str) -> Op:
    """A target, drawn as in the fault's schedule."""
    (fault,) = make_faults(map(FaultSpec.parse, [spec]), FIVE)
    return fault.draw(f, sorted(fault.roles), seed)


def test_role_as_target() -> None:
    assert parse_target("kill", "primary", (), FIVE) == ("primary",)
    assert roles_of(("one", "n2+n1", "primary", "read-replica"), FIVE) == {"primary", "read-replica"}
    for text in ("n9", "n1+n9", "N1", "", "a b", "-a", "primary+n1"):
        with pytest.raises(ValueError, match=r"or nodes joined by .*, or a role$"):
            parse_target("kill", text, (), FIVE)


def test_role_names_one_node() -> None:
    """A sharded database has several primaries, which must not be cut off together."""
    several = {"primary": ("n4", "n2", "s1")}
    struck = [
        tuple(aim(injection("kill:primary", seed, "kill"), Telling(several)).value["nodes"])
        for seed in range(20)
    ]
    assert set(struck) == {("n2",), ("n4",)}


@given(seeds)
def test_role_resolved_at_injection(seed: int) -> None:
    drawn = injection("kill:all-primary", seed, "kill")
    assert drawn.value == {"target": "all-primary", "seed": seed}
    cluster = Telling({"primary": ("n4", "n2", "s1"), "spare": ()}, {"primary": ("n1",)})
    assert aim(drawn, cluster).value == {"target": "all-primary", "nodes": ["n2", "n4"]}
    assert aim(drawn, cluster).value == {"target": "all-primary", "nodes": ["n1"]}


@given(seeds)
def test_recorded_injection_keeps_nodes(seed: int) -> None:
    drawn = injection("clock:primary", seed, "clock-bump")
    struck = aim(drawn, Telling({"primary": ("n3",)}), "clock:primary")
    again = msgspec.json.decode(msgspec.json.encode(struck), type=Op)
    assert aim(again, Telling(), "clock:primary") == again
    assert list(struck.value["offsets_ms"]) == ["n3"]


def test_isolate_nodes_of_role() -> None:
    drawn = injection("partition:isolate@primary", 7, "partition")
    struck = aim(drawn, Telling({"primary": ("n5",)}), "partition:isolate@primary")
    others = ["n1", "n2", "n3", "n4"]
    assert struck.value == {
        "shape": "isolate@primary",
        "grudge": {"n5": others, **{other: ["n5"] for other in others}},
    }


@pytest.mark.parametrize("target", ["primary", "n5"])
def test_bridge_takes_one_peer(target: str) -> None:
    spec, peers = f"partition:bridge@{target}", set()
    for seed in range(30):
        struck = aim(fault(spec).inject(seed), Telling({"primary": ("n5",)}), spec)
        (peer,) = struck.value["grudge"]["n5"]
        assert struck.value["grudge"] == {"n5": [peer], peer: ["n5"]}
        peers.add(peer)
    assert peers == {"n1", "n2", "n3", "n4"}


def test_one_way_deafens_its_target() -> None:
    spec = "partition:one-way@primary"
    struck = aim(injection(spec, 7, "partition"), Telling({"primary": ("n5",)}), spec)
    assert struck.value["grudge"] == {"n5": ["n1", "n2", "n3", "n4"]}


@pytest.mark.parametrize(
    ("choice", "said"),
    [
        ("bridge@n1+n2+n3+n4", "two nodes besides"),
        ("one-way@all", "one node besides"),
        ("bridge@n9", "must be one, minority"),
        ("halves@n1", "only isolate, bridge, one-way and ports take a target"),
        ("ports@n1", "name the ports"),
        ("ports=2379+70000@n1", "name the ports"),
    ],
)
def test_impossible_cut_is_refused(choice: str, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        injections(f"partition:{choice}")


@given(seeds)
def test_role_leaves_out_spared_nodes(seed: int) -> None:
    drawn = Op(f="kill", value={"target": "primary", "seed": seed, "spared": ["n2"]})
    assert aim(drawn, Telling({"primary": ("n2", "n4")})).value == {"target": "primary", "nodes": ["n4"]}


def test_role_without_nodes() -> None:
    drawn = injection("kill:spare", 1, "kill")
    with pytest.raises(ClusterError, match=r"^no node is spare now; roles are primary: n1, n2; spare: none$"):
        aim(drawn, Telling({"primary": ("n1", "n2"), "spare": ()}), "kill:spare")
    with pytest.raises(ClusterError, match=r"^no node is spare now; roles are none$"):
        aim(drawn, Telling({}), "kill:spare")
    with pytest.raises(ClusterError, match=r"^the cluster bare has no roles, so no node is spare$"):
        aim(drawn, Bare(), "kill:spare")


class Electing(Telling):
    """Its time goes on only while somebody waits."""

    def __init__(self, *told: Mapping[str, tuple[str, ...]] | ClusterError) -> None:
        super().__init__()
        self.told_or_failed = list(told)
        self.time_s = 0.0

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        told = self.told_or_failed.pop(0) if len(self.told_or_failed) > 1 else self.told_or_failed[0]
        if isinstance(told, ClusterError):
            raise told
        return told

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        return Evidence(True, f"ended: {nodes}")

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        return Evidence(True, "")

    def now_s(self) -> float:
        return self.time_s

    async def sleep(self, seconds: float) -> None:
        self.time_s += seconds


def test_role_awaited_during_election() -> None:
    cluster = Electing(ClusterError("no answer"), *[{"primary": ()}] * 7, {"primary": ("n4",)})
    nemesis = Nemesis(make_faults([FaultSpec("kill", "primary")], FIVE))
    done = trio.run(nemesis.invoke, injection("kill:primary", 1, "kill"), cast(Cluster, cluster))
    assert done.value["nodes"] == ["n4"]
    assert done.value["detail"] == "waited 0.8 s for a target; ended: ('n4',)"


def test_role_awaited_for_limited_time() -> None:
    cluster = Electing({"primary": ()})
    with pytest.raises(ClusterError, match=r"^no node is primary now"):
        aim(injection("kill:primary", 1, "kill"), cluster)
    assert ROLE_LIMIT_S <= cluster.time_s < ROLE_LIMIT_S + 1


@pytest.mark.parametrize("name", ["leader", "master", "primary"])
def test_role_by_another_usual_name(name: str) -> None:
    cluster = Telling({"primary": ("n4",)})
    check_roles("kill", {name}, cast(Cluster, cluster))
    assert aim(injection(f"kill:{name}", 1, "kill"), cluster).value == {"target": name, "nodes": ["n4"]}


def test_aimed_keeps_other_operations() -> None:
    for op in (
        nemesis_op("start", msgspec.to_builtins(Target("all", list(FIVE)))),
        nemesis_op("clock-reset"),
        nemesis_op("kill", {"target": "one", "nodes": ["n1"]}),
    ):
        assert aim(op, Bare()) == op


def test_role_unknown_to_cluster() -> None:
    telling, bare = cast(Cluster, Telling()), cast(Cluster, Bare())
    check_roles("kill", {"primary"}, telling)
    check_roles("kill", (), bare)
    sentence = (
        r"^kill:most: must be one, minority, majority, all, or nodes joined by '\+', of n1, n2, n3, n4, n5"
    )
    with pytest.raises(ValueError, match=sentence + ", or a role: primary, spare$"):
        check_roles("kill", {"most", "primary"}, telling)
    with pytest.raises(ValueError, match=sentence + "; there are no roles$"):
        check_roles("kill", {"most"}, bare)


@pytest.mark.parametrize(("earlier", "role"), [("steward", "layout-leader"), ("all-council", "voter")])
def test_earlier_names_of_roles(earlier: str, role: str) -> None:
    cluster = Telling({role: ("n2",)})
    cluster.role_names = (role, "owner")
    check_roles("kill", [earlier], cluster)
    assert aim(injection(f"kill:{earlier}", 1, "kill"), cluster).value["nodes"] == ["n2"]
