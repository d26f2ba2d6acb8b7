"""The survey of a cluster, with set-ups that are only pretended."""

import pytest

from stormcellar.errors import Failed
from stormcellar.harness.core.interfaces.cluster import ClusterError, Unavailable
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.servers.scheduling import capabilities

FAULTS = ("kill", "partition", "packets:delay", "clock", "strobe", "power", "disk:slow")


@pytest.fixture
def survey(monkeypatch, tmp_path):
    def surveyed(set_up):
        monkeypatch.setattr(capabilities, "_set_up", lambda usual, definition, folder, faults: set_up(faults))
        return capabilities.survey(Plan(), FAULTS, None, tmp_path)

    return surveyed


def test_named_needs_are_dropped(survey):
    def set_up(faults):
        if "packets:delay" in faults:
            return Unavailable("", {HostNeed.NETEM: "no netem"})
        return Unavailable("", {HostNeed.OWN_CLOCK: "Go"}) if "clock" in faults else None

    assert survey(set_up) == {"packets:delay": "no netem", "clock": "Go", "strobe": "Go"}


def test_unnamed_need_is_found(survey):
    def set_up(faults):
        return ClusterError("no volume") if {"power", "disk:slow"} & set(faults) else None

    assert survey(set_up) == {"power": "no volume", "disk:slow": "no volume"}


def test_unlucky_start_drops_nothing(survey):
    errors = [ClusterError("bad luck")]
    assert survey(lambda faults: errors.pop() if errors else None) == {}


def test_system_that_never_starts(survey):
    with pytest.raises(Failed, match="does not start: no such flag"):
        survey(lambda faults: ClusterError("no such flag"))
