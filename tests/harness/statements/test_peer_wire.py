"""The names of messages between nodes."""

import pickle
import zlib

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.statements.peer_wire import Written

VOTE = {"term": 7, "type": "vote"}


@pytest.mark.parametrize(
    ("data", "name"),
    [
        (b'{"op": "put", "term": 7, "type": "vote"}\n', "vote"),
        (b"\0\0\0\x1a" + msgspec.json.encode(VOTE), "vote"),
        (msgspec.msgpack.encode(VOTE), "vote"),
        (msgspec.msgpack.encode({"procedure": 3, "term": 7}), "type-3"),
        (b"\x30\0\0\0" + zlib.compress(pickle.dumps(VOTE, 2)), "vote"),
        (b"POST /v1/groups/12/vote?term=7 HTTP/1.1\r\nHost: n2\r\n\r\n", "POST/v1/groups/N/vote"),
        (b"*2\r\n$4\r\nvote\r\n$1\r\n7\r\n", "vote"),
        (b'PUT {"term": 7}\n', "PUT"),
        (b"\xff" * 7, "message"),
    ],
)
def test_name_and_text(data, name):
    message = Written(data)
    assert (message.name, "7" in message.text) == (name, True)
    assert Written(b"OK\n", request=message).name == f"{name}-reply"


def test_passwords_are_masked():
    assert "hunter2" not in Written(b'{"type": "join", "password": "hunter2"}').text


@given(st.sampled_from([b"", b"\x80\x04", b"\x81", b'{"type":"', b"GET / HTTP/1.1\r\n"]), st.binary())
def test_any_name_fits_the_option(start, rest):
    Plan(faults=(f"step:lose={Written(start + rest).name}@restart",)).validate()
