"""A former owner only drops values that the present owners are known to hold."""

import pytest

from stormcellar.store.core.messages import Delete, Done, Put
from tests.support.releases import ScriptedHosts
from tests.support.scripted_driver import FORGETFUL, key_of

KEY = key_of((("n1", "n2", "n3", "n4"), {"n2", "n3", "n4"}))
GRACE_S = 30
FAMILIES = {"linearizable": "p/", "quorum": "v/"}

pytestmark = pytest.mark.parametrize("level", FAMILIES)


def with_old_value(level, **options):
    cluster = ScriptedHosts(options=FORGETFUL, **options)
    assert isinstance(cluster.call("n1", Put(KEY, b"v", level)), Done)
    cluster.run_for(GRACE_S + 5)
    return cluster


def is_kept(cluster, level):
    return FAMILIES[level] + KEY in cluster.disks["n1"]


def test_value_stays_while_owners_are_away(level):
    cluster = with_old_value(level)
    assert isinstance(cluster.join("n4", by="n1"), Done)
    cluster.stop("n2")
    cluster.stop("n3")
    cluster.run_for(3 * GRACE_S)
    assert (is_kept(cluster, level), cluster.nodes["n1"].status()["sweep"]["kept"]) == (True, 1)
    cluster.restart("n2")
    cluster.run_for(10)
    assert (is_kept(cluster, level), "sweep" in cluster.nodes["n1"].status()) == (False, False)


def test_value_stays_if_owners_lack_it(level):
    cluster = with_old_value(level)
    assert isinstance(cluster.join("n4", by="n1"), Done)
    for name in ("n2", "n3", "n4"):
        del cluster.disks[name][FAMILIES[level] + KEY]
        cluster.crash(name)
    cluster.run_for(GRACE_S - 5)
    assert is_kept(cluster, level)


def test_forgotten_value_goes_after_grace(level):
    cluster = with_old_value(level)
    cluster.stop("n1")
    assert isinstance(cluster.join("n4", by="n2"), Done)
    assert isinstance(cluster.call("n2", Delete(KEY, level)), Done)
    cluster.run_until(lambda: FAMILIES[level] + KEY not in cluster.disks["n2"])
    cluster.restart("n1")
    cluster.run_for(GRACE_S - 5)
    assert is_kept(cluster, level)
    cluster.run_for(15)
    assert not is_kept(cluster, level)


def test_registers_stay_during_upgrade(level):
    cluster = with_old_value(level, earlier=("n3",))
    assert isinstance(cluster.join("n4", by="n1"), Done)
    cluster.run_for(10)
    assert is_kept(cluster, level) == (level == "linearizable")
    cluster.upgrade("n3")
    cluster.run_for(10)
    assert not is_kept(cluster, level)
