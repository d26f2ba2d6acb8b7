"""Files on a WsgiDAV server."""

import sys
from urllib.request import Request, urlopen

from stormcellar import Service

SERVE = "from wsgidav.server.server_cli import run; run()"
OPTIONS = ["--host", "{host}", "--port", "{port}", "--root", "{data}", "--auth", "anonymous", "--no-config"]


def read(node, key):
    with urlopen(f"{node.url}/{key}", timeout=1) as response:
        return int(response.read() or -1)  # nobody has written an empty file


def write(node, key, value):
    urlopen(Request(f"{node.url}/{key}", str(value).encode(), method="PUT"), timeout=1).close()


def test_files_are_replaced_whole(chaos_run):
    server = Service([sys.executable, "-c", SERVE, *OPTIONS], nodes=1)
    chaos_run(server, {"read": read, "write": write}, model="register", faults=["kill"])
