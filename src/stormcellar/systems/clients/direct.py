"""Reaches nodes whatever the environment names, such as a proxy or the address of the user's own server."""

from typing import Any
from urllib.request import ProxyHandler, build_opener

from stormcellar.harness.definitions.database.inherited import harmless_variables
from stormcellar.systems import Node

urlopen = build_opener(ProxyHandler({})).open


def direct_environment() -> dict[str, str]:
    """The environment for a server's own client program."""
    return harmless_variables()


def address_of(node: Node) -> dict[str, Any]:
    """The node's address for libpq. Without a `hostaddr` of ours, the one in `PGHOSTADDR` or in the file of
    `PGSERVICE` would take the place of `host`."""
    return {"host": node.host, "hostaddr": "", "port": node.port}
