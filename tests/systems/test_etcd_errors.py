"""The errors of etcd's JSON interface, which differ between its releases."""

import io
import json
from urllib.error import HTTPError

import pytest

from stormcellar.systems import Node, Refused
from stormcellar.systems.clients import etcd
from stormcellar.systems.etcd import Etcd


@pytest.mark.parametrize("fields", [("error", "message"), ("message",)], ids=["3.5", "3.6"])
def test_outdated_compaction_is_refused(monkeypatch, fields):
    def refuse(node, path, **asked):
        body = json.dumps(dict.fromkeys(fields, "required revision has been compacted"))
        raise HTTPError(path, 400, "Bad Request", {}, io.BytesIO(body.encode()))

    monkeypatch.setattr(etcd, "ask", refuse)
    node = Node("n1", "127.0.0.1", 2379, ".", "127.0.0.1")
    with pytest.raises(Refused, match="has been compacted"):
        etcd.EtcdClient(Etcd(), node, [node]).compact(5)
