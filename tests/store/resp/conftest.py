from contextlib import ExitStack, closing

import pytest

from tests.support.resp import RespClient, redis_nodes


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with redis_nodes(tmp_path_factory.mktemp("nodes"), 3, redis_flush=True) as running:
        yield running


@pytest.fixture
def connect():
    """Connects to a node until the test ends."""
    with ExitStack() as stack:
        yield lambda node: stack.enter_context(closing(RespClient(node.ready["redis_port"])))


@pytest.fixture
def store(nodes, connect):
    """A connection to the first of the nodes, which are empty."""
    client = connect(nodes[0])
    assert client("FLUSHDB") == "OK"
    return client
