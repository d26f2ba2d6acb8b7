"""Placeholders in a service's command line."""

import pytest

from stormcellar.harness.api.plugin import Node
from stormcellar.harness.definitions.service.command_line import PlaceholderError, filled, placeholders

N1 = Node("n1", "127.0.0.1", 4001, "/runs/n1")
NODES = [Node(f"n{number}", "127.0.0.1", 9000 + number) for number in (1, 2, 3)]
VALUES = placeholders(N1, NODES)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("--listen={address}", "--listen=127.0.0.1:4001"),
        ("{host} {port}", "127.0.0.1 4001"),
        ("{data}/log", "/runs/n1/data/log"),
        ("{peers}", "127.0.0.1:9002,127.0.0.1:9003"),
        ("{name}={n1},n3={n3}", "n1=127.0.0.1:4001,n3=127.0.0.1:9003"),
        ('{"a": [1, {}]}', '{"a": [1, {}]}'),
        ("{{port}} {{{port}}}", "{port} {4001}"),
        ('{"at":{port}}', '{"at":4001}'),
    ],
)
def test_placeholders_replaced_but_not_braces(text, expected):
    assert filled(text, VALUES) == expected


def test_unknown_placeholder_lists_known_ones():
    with pytest.raises(
        PlaceholderError, match=r"'--port=\{prot\}' has \{prot\}; there are .*\{port\}.*\{n3\}"
    ):
        filled("--port={prot}", VALUES)


def test_node_alone_has_no_peers():
    assert filled("[{peers}]", placeholders(N1, [N1])) == "[]"


def test_node_address_and_url():
    assert (N1.address, N1.url) == ("127.0.0.1:4001", "http://127.0.0.1:4001")
