"""Reaches nodes without the proxy that the environment may name, because that cannot reach them."""

import os
from urllib.request import ProxyHandler, build_opener

urlopen = build_opener(ProxyHandler({})).open


def direct_environment() -> dict[str, str]:
    """The environment for a server's own client program."""
    return {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
