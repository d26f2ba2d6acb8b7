"""A node with an object: the values that it sends to its clients, and how it stops."""

import base64
import pickle
import signal
import threading
from io import BytesIO

import pytest

from stormcellar.harness.definitions.service import object_node
from stormcellar.harness.definitions.service.frames import OBJECT_FILE, SECRET_FILE, receive
from stormcellar.harness.definitions.service.object_node import send_value
from tests.support.early_signal import run_with_early_signal


class Announcing:
    def __enter__(self):
        print("entered")

    def __exit__(self, *_):
        print("left")


def test_unpicklable_value_becomes_text():
    send_value(stream := BytesIO(), "chosen", threading.Lock())
    stream.seek(0)
    kind, value = receive(stream)
    assert (kind, "lock" in value) == ("chosen", True)


@pytest.mark.real
def test_early_sigterm_closes_instance(tmp_path):
    (tmp_path / OBJECT_FILE).write_bytes(base64.b64encode(pickle.dumps((Announcing, {}))))
    (tmp_path / SECRET_FILE).write_bytes(b"secret")
    data = str(tmp_path / "data")
    ended = run_with_early_signal(signal.SIGTERM, object_node.__name__, "127.0.0.1", "0", data)
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout == "entered\nleft\n"
