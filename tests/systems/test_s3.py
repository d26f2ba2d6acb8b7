"""The listings and the timeouts of the client for S3."""

from collections import defaultdict
from importlib import import_module
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from stormcellar import Node, Refused
from stormcellar.harness.definitions.database import lookup
from stormcellar.workloads.dumps import TIMEOUT_S

EMPTY = {"IsTruncated": True, "NextContinuationToken": "next"}


def is_listed(second_page):
    database, node = lookup.find("s3").kind(), Node("n1", "127.0.0.1", 0)
    client, pages = database.client(database, node, [node]), {None: EMPTY, "next": second_page}
    client.s3 = SimpleNamespace(list_objects_v2=lambda **request: pages[request.get("ContinuationToken")])
    return client._is_listed("r1")


def test_listing_continues_after_empty_page():
    assert is_listed({"Contents": [{"Key": "r1"}]})
    assert not is_listed({"Contents": [{"Key": "r10"}], "IsTruncated": True})
    assert not is_listed({"IsTruncated": False})


def test_endless_listing_is_refused():
    with pytest.raises(Refused):
        is_listed(EMPTY)


def test_only_commands_wait_long(monkeypatch):
    by_timeout, bucket = defaultdict(MagicMock), MagicMock()
    database, node = lookup.find("s3").kind(), Node("n1", "127.0.0.1", 0)
    monkeypatch.setattr("stormcellar.systems.s3.Bucket", bucket)
    database.connect = lambda node, timeout_s=5: by_timeout[timeout_s]
    client = database.client(database, node, [node])
    client.open()
    client.write("r1", 1)
    client.execute("ns1", "CreateBucket {}")
    short, long = sorted(by_timeout)
    assert short < 0.9 * TIMEOUT_S < long < TIMEOUT_S
    assert [name for name, *_ in by_timeout[short].method_calls] == ["put_object"]
    bucket.assert_called_once_with(by_timeout[long], "ns1")


def test_parts_are_listed_in_pages():
    lookup.find("s3")  # which can import the client without boto3
    bucket = import_module("stormcellar.systems.clients.s3_buckets").Bucket(None, "ns1")
    bucket.request = MagicMock()
    bucket.parts("k1", "u1")
    bucket.request.assert_called_once_with("ListParts", Key="k1", UploadId="u1", MaxParts=1000)
