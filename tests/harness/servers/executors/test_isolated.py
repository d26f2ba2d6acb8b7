"""A call in a process of its own."""

import os
import threading
from functools import partial

import pytest

from stormcellar.harness.servers.executors.isolated import NoResult, call_isolated

pytestmark = pytest.mark.real


def hang():
    threading.Event().wait()


def test_result_and_exception():
    assert call_isolated(os.getpid, 300) != os.getpid()
    with pytest.raises(ValueError, match="one"):
        call_isolated(partial(int, "one"), 300)


def test_process_that_hangs():
    with pytest.raises(NoResult, match="still going"):
        call_isolated(hang, 0.1, clean_up_s=0.1)


def test_process_that_dies():
    with pytest.raises(NoResult, match="exited unexpectedly"):
        call_isolated(partial(os._exit, 3), 300)
