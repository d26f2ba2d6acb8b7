"""Who has answered the final reads, on the model of a replicated system."""

from dataclasses import replace

import pytest

from stormcellar.harness.core.interfaces.readers import READER
from stormcellar.harness.one_run.analysis.failovers import Milestones
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import Described, play
from tests.support.replicated.truth import truth_of

ONCE = {"time_limit_s": 0.1, "fault_interval_s": 0.4, "recovery_limit_s": 10.0}
ISOLATED = {**ONCE, "situation": "partition:isolate@primary"}
KILLED = {**ONCE, "situation": "kill:primary"}
LINGERING = Design(timeout_s=1, lingers_s=NEVER)
HIDDEN = replace(LINGERING, primaries="winner", clients="shared cache")


class Fixed(Described):
    has_failover = False


def succession(run):
    return next(part for part in run.verdict.parts if part.checker == "succession")


@pytest.mark.parametrize("clients", ["own node", "ask on connecting"])
@pytest.mark.parametrize("primaries", ["winner", "none"])
def test_single_client_reaches_successor(tmp_path, clients, primaries):
    design = replace(LINGERING, clients=clients, primaries=primaries, names_server=False)
    run = play(design, tmp_path, **ONCE, situation="partition:isolate@n1", concurrency=1).run
    assert run.status == "invalid"
    assert {op.node for op in run.history if op.final == READER} == {"n1", "n2", "n3"}


def test_readers_are_new_processes(tmp_path):
    history = play(Design(waits_s=NEVER), tmp_path, **KILLED).run.history
    readers = {op.process for op in history if op.final}
    assert readers
    assert readers.isdisjoint(op.process for op in history if not op.final)


def test_fixed_primary_keeps_its_clients(tmp_path):
    run = play(Design(timeout_s=NEVER), tmp_path, Fixed, **KILLED).run
    assert not any(op.final for op in run.history)


@pytest.mark.parametrize("clients", ["own node", "first leader"])
def test_two_leaders_are_a_violation(tmp_path, clients):
    run = play(replace(LINGERING, clients=clients), tmp_path, **ISOLATED).run
    assert (run.status, succession(run).kinds) == ("invalid", ("two-leaders",))
    assert run.reason.startswith("succession: n1 and n2 both still lead")


def test_idle_second_leader_is_unknown(tmp_path):
    run = play(replace(LINGERING, waits_s=NEVER), tmp_path, **ISOLATED).run
    assert (run.status, succession(run).details["leaders"]) == ("unknown", ["n1", "n2"])
    assert run.reactions.milestones == Milestones(failovers=1)


@pytest.mark.parametrize("names_server", [False, True])
@pytest.mark.parametrize("options", [ISOLATED, {**ONCE, "situation": "pause:primary"}])
def test_hidden_leader_is_not_green(tmp_path, names_server, options):
    """The description only names the winner, and even new clients go to the deposed leader."""
    played = play(replace(HIDDEN, names_server=names_server), tmp_path, **options)
    assert truth_of(played).lost
    assert played.run.status == succession(played.run).status.value == "unknown"


def test_late_acknowledgements_prove_nothing(tmp_path):
    """The deposed leader stops for a while, as if it had been replaced, and then continues alone."""
    played = play(replace(HIDDEN, waits_s=2, names_server=False), tmp_path, **ISOLATED)
    assert truth_of(played).lost
    assert played.run.status == "unknown"


def test_late_news_is_awaited(tmp_path):
    design = replace(HIDDEN, stale_s=6)
    options = {"faults": ("partition:isolate@primary",), "fault_interval_s": 2.0, "time_limit_s": 4.0}
    played = play(design, tmp_path, **options)
    assert truth_of(played).lost
    assert played.run.status == "unknown"


def test_slow_successor_is_not_spared(tmp_path):
    design = replace(LINGERING, primaries="winner", warm_up_s=25)
    assert play(design, tmp_path, **ISOLATED, concurrency=1).run.status == "invalid"


def test_unnamed_successor_is_not_spared(tmp_path):
    design = replace(LINGERING, primaries="none", warm_up_s=25)
    run = play(design, tmp_path, **ONCE, situation="partition:isolate@n1", concurrency=1).run
    assert run.status == "invalid"


def test_only_server_is_in_doubt(tmp_path):
    design = replace(HIDDEN, primaries="none")
    assert play(design, tmp_path, **ONCE, situation="partition:isolate@n1").run.status == "unknown"


def test_mute_description_gets_a_warning(tmp_path):
    design = replace(HIDDEN, primaries="none", names_server=False)
    run = play(design, tmp_path, **ONCE, situation="partition:isolate@n1").run
    assert any("via=" in warning for warning in run.warnings)


def test_busy_client_has_not_tried(tmp_path):
    """The client of n1 waits for a slow read throughout, so it does not show that n1 refuses changes."""
    design = Design(timeout_s=1, lingers_s=45, cold_read_s=2, clients="first leader", primaries="none")
    options = {"seed": 3001138, "workload": "set", "concurrency": 3, "op_timeout_s": 3.3}
    timing = {"time_limit_s": 1.0, "fault_interval_s": 1.0, "interrupted_at_s": 2.0}
    played = play(design, tmp_path, situation="partition:isolate@n1", **options, **timing)
    assert truth_of(played).lost
    assert succession(played.run).status.value == "unknown"


@pytest.mark.parametrize("clients", ["own node", "ask on connecting", "first leader"])
@pytest.mark.parametrize("options", [ISOLATED, KILLED, {**ONCE, "situation": "kill:primary briefly"}])
@pytest.mark.parametrize("holds_s", [0, 1])
def test_usual_description_needs_no_via(tmp_path, clients, options, holds_s):
    design = Design(timeout_s=1, waits_s=NEVER, restarts="as a follower", clients=clients, holds_s=holds_s)
    run = play(replace(design, names_server=False), tmp_path, **options).run
    assert (run.status, run.warnings) == ("valid", [])


@pytest.mark.parametrize("names_server", [False, True])
def test_successor_may_have_no_clients(tmp_path, names_server):
    design = Design(timeout_s=1, waits_s=NEVER, holds_s=1, names_server=names_server)
    assert play(design, tmp_path, **KILLED, clients=("n1",), workload="set-full").run.status == "valid"


def test_only_node_with_clients_lingers(tmp_path):
    run = play(replace(LINGERING, primaries="winner"), tmp_path, **ISOLATED, clients=("n1",)).run
    assert (run.status, succession(run).status.value) == ("unknown", "unknown")


def test_schedule_shows_two_leaders_again(tmp_path):
    first = play(LINGERING, tmp_path / "first", **ISOLATED).run
    schedule = str(first.run_dir / "history.jsonl")
    options = {"faults": ("partition",), "schedule": schedule, "recovery_limit_s": 10.0}
    assert succession(play(LINGERING, tmp_path / "again", **options).run).kinds == ("two-leaders",)


@pytest.mark.parametrize(
    "options", [ISOLATED, {**ONCE, "situation": "pause:primary", "fault_interval_s": 20.0}]
)
def test_leader_without_followers_is_not_gone(tmp_path, options):
    """The description stops naming the deposed leader, although that still serves all clients."""
    played = play(replace(HIDDEN, primaries="has followers", names_server=False), tmp_path, **options)
    assert truth_of(played).lost
    assert played.run.status == "unknown"


@pytest.mark.parametrize(
    "situation", ["partition:isolate@primary, then kill:n2", "kill:n2 during partition:isolate@primary"]
)
def test_deposed_leader_outlasts_successor(tmp_path, situation):
    """Until the next election, it is the only node that claims to lead."""
    design = Design(lingers_s=45, restarts="as a follower", clients="shared cache")
    played = play(design, tmp_path, **{**ONCE, "recovery_limit_s": 60.0}, situation=situation)
    assert truth_of(played).lost
    assert played.run.status == "invalid"


@pytest.mark.parametrize(
    ("primaries", "lingers_s", "status"), [("winner", NEVER, "unknown"), ("claims", 0, "valid")]
)
def test_rolling_restart_may_depose(tmp_path, primaries, lingers_s, status):
    design = Design(timeout_s=1, start_s=2, warm_up_s=4, clients="first leader", names_server=False)
    design = replace(design, primaries=primaries, lingers_s=lingers_s, waits_s=0 if lingers_s else NEVER)
    run = play(design, tmp_path, **ONCE, situation="restart:rolling").run
    assert succession(run).status.value == status
