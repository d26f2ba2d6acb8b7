"""A node whose records are readable after all may find that its successor has had it removed."""

from stormcellar.store.core.messages import Done, Note
from stormcellar.store.core.ownership.layout_state import REBUILD_ASKED
from tests.support.releases import ScriptedHosts


def back_after_asking(is_removed):
    cluster = ScriptedHosts(4)
    cluster.run_for(5)
    cluster.stop("n4")
    if is_removed:
        assert isinstance(cluster.admin("n1", "leave", node="n4"), Done)
    cluster.disks["n4"][REBUILD_ASKED] = Note(True)
    cluster.restart("n4")
    cluster.run_for(30)
    return cluster


def test_removed_node_joins_again():
    assert back_after_asking(is_removed=True).nodes["n4"].membership_status == "serves"


def test_later_departure_is_final():
    cluster = back_after_asking(is_removed=False)
    assert isinstance(cluster.admin("n1", "leave", node="n4"), Done)
    cluster.run_for(30)
    assert cluster.nodes["n4"].membership_status == "left"
