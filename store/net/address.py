"""Network addresses, and the syntax of node and cluster names."""

from __future__ import annotations

import re
from ipaddress import ip_address
from typing import Final, NamedTuple

from stormcellar.old_names import keep_attributes
from stormcellar.store.core.messages import NAME_CHARS_MAX

keep_attributes(__name__)

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_address(text: str) -> Address:
    """Parses `HOST:PORT` or `[IPV6]:PORT`, with a port from 0 to 65535; raises `ValueError`."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        host = ""
    if not (colon and _is_host(host) and re.fullmatch(r"[0-9]{1,5}", port) and int(port) <= 65535):
        raise ValueError(
            f"{text!r} is not an address; write HOST:PORT, or [IPV6]:PORT, with a port up to 65535"
        )
    return Address(host, int(port))


def parse_name(text: str) -> str:
    """Returns `text` if it is a valid name of a node or cluster; raises `ValueError`."""
    if len(text) > NAME_CHARS_MAX or not _NAME.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a name; allowed are 1 to {NAME_CHARS_MAX} letters, digits, "
            "'.', '_' and '-', a letter or digit first"
        )
    return text


def _is_host(text: str) -> bool:
    """Whether the resolver accepts `text` as a host name, not whether the host exists."""
    try:
        return text.isprintable() and " " not in text and bool(text.encode("idna"))
    except UnicodeError:
        return False


def is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return False
