"""What the description of NATS concludes from the nodes' monitoring pages."""

from types import SimpleNamespace

import pytest

from stormcellar.systems import nats

NODES = [SimpleNamespace(name=name) for name in ("n1", "n2", "n3")]
FROZEN, WITHOUT_LOG = TimeoutError(), None


@pytest.mark.parametrize(
    ("views", "leaders"),
    [
        ([{"leader": "n2"}] * 3, ["n2"]),
        ([{}, {"leader": "n3"}, {"leader": "n3"}], ["n3"]),  # n1 is cut off
        ([{"leader": "n1"}, {"leader": "n3"}, {"leader": "n3"}], ["n1", "n3"]),  # and has not noticed
        ([FROZEN, WITHOUT_LOG, {"leader": "n3"}], ["n3"]),
    ],
)
def test_each_node_names_its_role(monkeypatch, views, leaders):
    def monitored(node, path):
        view = views[NODES.index(node)]
        if view is FROZEN:
            raise view
        streams = [{"name": "other", "cluster": {"leader": "n2"}}]
        if view is not WITHOUT_LOG:
            streams.append({"name": "log", "cluster": view})
        return {"account_details": [{"stream_detail": streams}]}

    monkeypatch.setattr(nats, "monitored", monitored)
    assert list(nats.Nats().primaries(NODES)) == leaders
