"""Situations, on the bundled store in the simulator."""

from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.keyed import Keyed
from stormcellar.harness.core.generators.readers import with_readers
from stormcellar.harness.core.interfaces.fault import Effect, Trait
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import PlanError, node_names, replay_command
from stormcellar.harness.core.runner.staging import (
    CHANGES,
    CHANGES_BEFORE_DAMAGE,
    FILLING_NS,
    PATIENCE_NS,
    Setting,
    staged,
    struck_nodes,
)
from stormcellar.harness.one_run.analysis import reach
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.one_run.trial import summarized
from tests.support.seeds import seeds

SHORT = {"nodes": node_names(3), "time_limit_s": 0.01, "fault_interval_s": 0.1, "recovery_limit_s": 0.0}


def play(situation, **options):
    plan = complete({**SHORT, "situation": situation, "seed": 1, **options}, ())
    return summarized(plan, prepare(plan))


def changes_between(run, start_s, end_s):
    done = [op for op in run.history if op.type == "ok" and op.f != "read" and op.process != NEMESIS]
    return sum(start_s <= op.time / 1e9 <= end_s for op in done)


@pytest.mark.parametrize(
    "text",
    [
        *("contention", "kill alone", "kill:other during pause:one"),
        "partition:isolate@same after kill:primary",
        "contention alone with power-step:crash-after=rename.snapshot",
        "kill:other during pause:one with step:hold=sync.log then again",
        "disk:full@replica; kill:same; heal kill; heal disk; pause:other",
        "kill with step:crash-after=rename.b@crash-before=sync.a",
        "arm step:crash-after=sync.log; wait step; pause there alone",
        "kill:one; wait requests",
        "kill alone, then pause after kill alone",
    ],
)
def test_situation_is_written_as_read(text):
    assert text_of(parse_program(text)) == text


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"situation": "kill while pause"}, "allowed: FAULT"),
        ({"situation": "kill:same"}, "refers to an earlier fault"),
        ({"situation": "kill during kill:all"}, "would undo both"),
        ({"situation": "kill:all; kill:primary"}, "would undo both"),
        ({"situation": "partition:ports=2379@n1"}, "use --cluster netns"),
        ({"situation": "kill with pause"}, "after with comes step:FAILURE=STEP"),
        ({"situation": "kill with step:crash-after=sync.log then again"}, "it needs hold"),
        ({"situation": "contention with step:hold=sync.log then again"}, "goes on during the hold"),
        ({"situation": "step:watch with step:hold=sync.log"}, "only one step"),
        ({"situation": "kill with step:hold=sync.log", "cluster": "sim"}, "needs real nodes"),
        ({"situation": "kill,pause"}, "--situation.*a comma"),
        ({"situation": "kill:others during pause:all"}, "leaves no node"),
        ({"situation": "clock:other during clock:one"}, "would undo both"),
        ({"situation": "kill; heal pause"}, "no fault with the name pause"),
        ({"situation": "kill; wait long"}, "after wait comes"),
        ({"situation": "kill; wait step"}, "comes once"),
        ({"situation": "kill; pause there"}, "armed step"),
        ({"situation": "kill, then contention"}, "round of its own"),
        ({"situation": "kill, then pause with step:hold=sync.log"}, "round of its own"),
        ({"situation": "kill, then pause:same"}, "refers to an earlier fault"),
        ({"situation": "kill, then pause alone"}, "one cluster"),
        ({"situation": "kil"}, "'kil' is unknown"),
        ({"situation": "kill alone"}, "has a single node"),
        ({"situation": "kill", "faults": ("pause",)}, "names the faults itself"),
        ({"situation": "kill", "repair": "majority"}, "both decide"),
    ],
)
def test_wrong_situation_is_refused(options, message):
    with pytest.raises(PlanError, match=message):
        prepare(complete({**SHORT, **options}, ()))


@pytest.mark.slow
@pytest.mark.parametrize(("target", "victims"), [("other", [["n3"], ["n5"]]), ("others", [["n3", "n5"]])])
def test_relative_target_stays_in_shard(target, victims):
    options = {**SHORT, "nodes": node_names(6), "situation": f"pause:{target} after kill:n1", "seed": 1}
    plan = replace(complete(options, ()), interleaved_shards=2)
    _, pause = summarized(plan, prepare(plan)).entries
    assert pause.value["nodes"] in victims


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(4))
def test_fault_waits_until_node_is_behind(seed):
    run = play("kill:others during partition:isolate@one", seed=seed)
    cut, kill = run.entries
    assert struck_nodes(cut.value, run.plan.nodes) == set(run.plan.nodes) - set(kill.value["nodes"])
    assert changes_between(run, 0, cut.intended_s) >= CHANGES
    assert changes_between(run, cut.applied_s, kill.intended_s) >= CHANGES
    assert changes_between(run, kill.healed_s, cut.healed_s) >= CHANGES
    assert run.status == "valid"
    assert "during the partition of n" in reach.trigger(run.plan, run.entries)
    assert "--faults" not in replay_command(run.plan)


@pytest.mark.slow
def test_same_node_is_struck_again():
    run = play("kill:same after pause:one", time_limit_s=3.0)
    pauses, kills = run.entries[::2], run.entries[1::2]
    assert len(kills) > 1
    for pause, kill in zip(pauses, kills, strict=True):
        assert pause.value["nodes"] == kill.value["nodes"]
        assert 0 <= kill.intended_s - pause.healed_s < 0.1


@pytest.mark.slow
def test_each_injection_has_its_healing():
    run = play("kill:one; kill:other; heal kill; heal kill; pause:same")
    outer, inner, pause = run.entries
    assert inner.value["nodes"] != outer.value["nodes"] == pause.value["nodes"]
    assert changes_between(run, inner.healed_s, outer.healed_s) >= CHANGES
    assert run.status == "valid"


@pytest.mark.parametrize(("trait", "is_healed"), [(Trait.DISTURBS, True), (Trait.CUTS_OFF, False)])
def test_only_an_outage_awaits_a_takeover(trait, is_healed):
    injection = Op(process=NEMESIS, type="info", f="fault", value={"nodes": ["n1"]})
    faults = Mock(requested=[Mock(effects={"fault": Effect.DEGRADED})])
    faults.strike.return_value, faults.trait.return_value = [injection], trait
    setting = Setting(parse_program("fault; wait progress"), faults, node_names(3), True, bool, bool, 0, 0, 0)
    ctx = Context(PATIENCE_NS, (NEMESIS,), (NEMESIS,), {NEMESIS: NEMESIS})
    _, injecting = staged(setting, seed=1).op(ctx).generator.op(ctx)
    waiting = injecting.update(ctx, injection).op(ctx).generator
    waiting.op(ctx._replace(time=2 * PATIENCE_NS - 1))
    assert faults.undo.called == is_healed


@pytest.mark.slow
def test_isolated_node_is_still_read():
    options = {"level": "one", "expect": "linearizable"}
    assert play("partition:isolate@one", **options).status == "invalid"


@pytest.mark.slow
def test_absent_clients_reach_nothing():
    run = play("pause:n1")
    (pause,) = run.entries
    at_n1 = [op for op in run.history if op.node == "n1" and op.f == "read"]
    absent = {op.index for op in at_n1}
    without = [op for op in run.history if op.index not in absent]
    verdicts = [
        reach.judge(run.plan, [pause], lambda op: op.f == "read", each) for each in (run.history, without)
    ]
    assert [verdict.status.value for verdict in verdicts] == ["valid", "vacuous"]
    assert "n1 got no read" in verdicts[1].summary


@pytest.mark.parametrize(("free", "kinds"), [((2, 3), {"read"}), ((2, 0), {"read", "write"})])
def test_readers_get_no_writes(free, kinds):
    generator = with_readers(Keyed(("read", "write"), 1), lambda op: op.f == "read")
    ctx, sent = Context(0, (0, 1, 2, 3), free, {thread: thread for thread in range(4)}, ("n1", "n2")), []
    for _ in range(40):
        op, generator = generator.op(ctx)
        sent.append(op)
    assert {op.f for op in sent} == kinds
    assert {op.f for op in sent if op.process == 2} == {"read"}


@pytest.mark.parametrize(
    ("effect", "changes", "now_ns", "strikes"),
    [
        (Effect.BRIEF, CHANGES, 0, True),
        (Effect.DAMAGED, CHANGES_BEFORE_DAMAGE - 1, FILLING_NS - 1, False),
        (Effect.DAMAGED, CHANGES_BEFORE_DAMAGE, 0, True),
        (Effect.DAMAGED, CHANGES, FILLING_NS, True),
    ],
)
def test_damage_waits_for_old_data(effect, changes, now_ns, strikes):
    faults = Mock(requested=[Mock(effects={"fault": effect})], **{"strike.return_value": ()})
    setting = Setting(
        parse_program("fault"),
        faults,
        nodes=("n1",),
        every_node_serves=True,
        is_read_only=lambda op: False,
        is_served=lambda op: True,
        until_ns=0,
        hold_ns=0,
        timeout_ns=0,
    )
    generator, ctx = staged(setting, seed=1), Context(now_ns, (0,), (0,), {0: 0}, ("n1",))
    for kind in ("invoke", "ok") * changes:
        generator = generator.update(ctx, Op(process=0, type=kind, f="add", node="n1"))
    generator.op(ctx)
    assert faults.strike.called == strikes


@pytest.mark.slow
def test_chain_reaches_each_situation():
    run = play("pause:one, then kill:other during pause:one, then kill:all")
    stretches = reach.stretches_of(run.plan.program, run.entries)
    assert [[entry.fault for entry in each.entries] for each in stretches] == [
        ["pause"],
        ["pause", "kill"],
        ["kill"],
    ]
    assert changes_between(run, run.entries[0].healed_s, run.entries[1].intended_s) >= CHANGES
    assert run.status == "valid"
    ended_early = reach.judge(run.plan, run.entries[:3], lambda op: op.f == "read", run.history)
    assert ended_early.summary == "the run ended before it had reached 'kill:all'"


@pytest.mark.parametrize("shape", ["bridge", "one-way"])
def test_aimed_cut_has_same_node(shape):
    cut, pause, again = play(
        f"partition:{shape}@n2; heal partition; pause:same; partition:{shape}@same"
    ).entries
    assert cut.value["nodes"] == pause.value["nodes"] == again.value["nodes"] == ["n2"]
    assert cut.observed


def test_bridge_without_middle_fails():
    _, cut = play("partition:bridge@others after pause:n1").entries
    assert "two nodes besides its target" in cut.error


@pytest.mark.parametrize("delay_ms", [300, 10_000])
def test_slow_disk_has_its_amount(delay_ms):
    run = play(f"disk:slow={delay_ms}@all", fault_interval_s=4.0)
    (entry,) = run.entries
    assert (run.status, entry.value["delay_ms"]) == ("valid", delay_ms)
    assert changes_between(run, entry.applied_s + 0.01, entry.applied_s + delay_ms / 4000) == 0


@pytest.mark.parametrize("situation", ["partition:bridge@one", "partition:one-way@one", "disk:slow=30@one"])
def test_recorded_variant_is_played_again(tmp_path, situation):
    run = play(situation)
    chosen = [Op(process=NEMESIS, time=0, f=entry.f, value=entry.value) for entry in run.entries]
    schedule = tmp_path / "schedule.jsonl"
    schedule.write_bytes(msgspec.json.Encoder().encode_lines(chosen))
    plan = complete({**SHORT, "faults": run.plan.faults, "schedule": str(schedule)}, ())
    again = summarized(plan, prepare(plan)).entries
    assert [entry.value for entry in again[: len(chosen)]] == [op.value for op in chosen]


def test_restarted_node_is_not_spared(monkeypatch):
    monkeypatch.setattr(SimCluster, "role_names", ("primary",))
    monkeypatch.setattr(SimCluster, "roles", AsyncMock(return_value={"primary": ["n1"]}))
    plan = complete({**SHORT, "situation": "kill:primary; kill:primary", "seed": 1}, ())
    pieces = prepare(plan)
    kill = pieces.cluster.kill

    async def kill_under_manager(nodes):
        evidence = await kill(nodes)
        await pieces.cluster.start(nodes)
        return replace(evidence, restarting=list(nodes))

    pieces.cluster.kill = kill_under_manager
    kills = [op for op in summarized(plan, pieces).history if op.f == "kill"][1::2]
    assert [op.value.get("restarting") for op in kills] == [["n1"], ["n1"]]
