"""The description of `crates_server.py`, whose releases are programs on the PATH."""

import json
import os
import shlex
import socket
import sys
from pathlib import Path

import pytest

from stormcellar import Client, Database, Refused
from tests.support.command import call_harness

CLIENT = """#!/bin/bash
exec 3<>"/dev/tcp/$1/$2" && echo "${*:3}" >&3 && read -r response <&3 && echo "$response" &&
  [[ $response != error* && $response != internal* ]]
"""


class CratesClient(Client):
    def ask(self, *words):
        with socket.create_connection((self.node.host, self.node.port), 30) as link, link.makefile() as lines:
            link.sendall(f"{' '.join(map(str, words))}\n".encode())
            if not (response := lines.readline().strip()):
                raise ConnectionResetError
        assert not response.startswith("internal"), response
        if response.startswith("error"):
            raise Refused(response)
        return response

    def add(self, key, element):
        self.ask(key, "add", element)

    def read(self, key):
        return list(map(int, json.loads(self.ask(key, "read"))))

    def script(self, random):
        return ["put 1", f"{random.choice(self.database.verbs)} 2"]

    def execute(self, space, command):
        self.ask(space, command)

    def dump(self, space):
        return {"elements": self.read(space)}


class Crates(Database):
    client, port, search_nodes = CratesClient, 0, (1,)
    run = {"nodes": 1, "cluster": "local", "workload": "set", "concurrency": 2}  # noqa: RUF012

    def __init__(self, verbs="copy"):
        self.verbs = verbs.split("+")
        self.namespaces_per_round = 4 * len(self.verbs)

    def commands(self, node, nodes):
        return {"server": ["crates", node.host, str(node.port), node.data]}

    def request_in_shell(self, method, arguments, node, nodes):
        """`env` keeps a missing client from bash, as `timeout` does. There is no time limit."""
        client = ["env", "crates-cli", node.host, str(node.port)]
        match method, *arguments:
            case "execute", space, command:
                return shlex.join([*client, space, command])
            case "add", key, element:
                return shlex.join([*client, key, "add", str(element)])
            case "read" | "dump", key:
                return shlex.join([*client, key, "read"])
        return ""


def release(folder, flaws="", has_client=True):
    """Installs the programs into this folder."""
    folder.mkdir(exist_ok=True)
    programs = {
        "crates": f"#!{sys.executable} -IS\n{Path(__file__).with_name('crates_server.py').read_text()}"
    }
    for name, text in (programs | {"crates-cli": CLIENT} if has_client else programs).items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    (folder / "flaws").write_text(flaws)


def on_release(folder, flaws, command, *options):
    """Runs `harness` with a release that has these flaws."""
    release(folder, flaws)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder), prepend=os.pathsep)
        patch.setenv("PYTHONPATH", str(Path(__file__).parents[2]), prepend=os.pathsep)
        return call_harness(folder, command, "--system", f"{__name__}:Crates", "--seed", "1", *options)
