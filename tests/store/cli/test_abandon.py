"""`kv abandon` only tells the nodes that wait for the lost one."""

import json

import pytest

from stormcellar.store.__main__ import main
from stormcellar.store.core.messages import Admin, Done, Report, Status
from tests.support.fake_node import FakeNode, in_a_thread, know_each_other


def waiting_for(name, lost):
    def answer(request):
        if isinstance(request.body, Status):
            return Report(request.id, {"node": name, "transfer": {"lost": lost}})
        return Done(request.id)

    return FakeNode(name, answer)


@pytest.mark.parametrize(("name", "told"), [("n3", ["n2"]), ("n1", [])])
def test_only_waiting_nodes_are_told(capsys, name, told):
    nodes = [waiting_for("n1", []), waiting_for("n2", ["n3"])]
    with in_a_thread(*nodes):
        know_each_other(nodes, replication=2)
        status = main(["abandon", name, "--node", str(nodes[0].address), "--json"])
    assert [node.name for node in nodes if Admin("abandon", {"node": name}) in node.asked] == told
    assert status == (0 if told else 254)
    if not told:  # a failure is one line, so that it can follow the lines of a watch
        (line,) = capsys.readouterr().out.splitlines()
        assert json.loads(line)["code"] == "bad-request"
