"""A server of sets with a log and a snapshot, which handles every error unless it has a `flaw`."""

import json
import socket
import sys

from stormcellar import Client, Database, fault

LEDGER = "tests.support.ledger:Ledger"
NOTES = "tests.support.ledger:Notes"
SERVER = """
import _signal, _socket, os, select, sys, time
data, host, port, flaw = sys.argv[1:]
os.chdir(data)
stops = []
_signal.signal(_signal.SIGTERM, lambda *_: stops.append(1))

def load(name):
    return open(name).read().split("\\n")[:-1] if os.path.exists(name) else []

def write(name, flags, lines):
    file, text = os.open(name, os.O_WRONLY | os.O_CREAT | flags), "".join(f"{each}\\n" for each in lines)
    if os.write(file, text.encode()) < len(text) and flaw != "short":
        sys.exit("the disk is full")
    os.close(file)

def compact():
    write("new", os.O_TRUNC, held)
    try:
        os.rename("new", "snapshot")
    except OSError:
        if flaw != "rename":
            raise
    write("log", os.O_TRUNC, [])

held = load("snapshot")
os.write(2, b"replaying\\n")
if not (stops and flaw == "stop"):
    held = sorted({*held, *load("log")})
if flaw == "forgets" or (flaw == "notes" and os.path.exists("new")) or os.path.exists("../shaky"):
    held = [line for line in held if flaw != "forgets" and not line.startswith("ns")]
if os.path.exists("new"):
    if flaw == "repair":
        write("log", os.O_TRUNC, [])
    if flaw == "refuses":
        sys.exit("a snapshot is unfinished")
    if flaw == "hangs":
        time.sleep(600)
compact()
door = _socket.socket()
door.setsockopt(_socket.SOL_SOCKET, _socket.SO_REUSEADDR, 1)
door.bind((host, int(port)))
door.listen(64)
peers = [door.fileno()]
while not stops:
    for peer in select.select(peers, [], [], 0.02)[0]:
        if peer == door.fileno():
            peers.append(door._accept()[0])
            continue
        line = os.read(peer, 1000).decode()
        if not line:
            peers.remove(peer), os.close(peer)
            continue
        kind = "task" if line == "compact" else "command" if line.startswith("ns") else "operation"
        if flaw == f"fatal-{kind}":
            sys.exit(f"panic: bad {kind}")
        if flaw == f"fatal-later-{kind}":
            door.close(), os.close(peer), time.sleep(0.1)
            sys.exit(f"panic: bad later-{kind}")
        if line == "compact":
            compact()
            if flaw == "shaky":
                write("../shaky", 0, [])
        elif " " in line:
            write("log", os.O_APPEND, [line])
            held.append(line)
        found = [each.partition(" ")[2] for each in held if each.startswith(f"{line} ")]
        os.write(peer, f"{found}\\n".replace("'", '"').encode())
"""


def ask(node, request):
    with socket.create_connection((node.host, node.port), 30) as connection, connection.makefile() as lines:
        connection.sendall(request.encode())
        if not (response := lines.readline()):
            raise ConnectionResetError
        return json.loads(response)


class LedgerClient(Client):
    def add(self, key, element):
        ask(self.node, f"{key} {element}")

    def read(self, key):
        return ask(self.node, key)

    def script(self, random):
        return [str(random.randrange(100))]

    def execute(self, space, command):
        self.add(space, command)

    def dump(self, space):
        return {"notes": sorted(set(self.read(space)))}


class Ledger(Database):
    client, port = LedgerClient, 7420
    run = {"nodes": 1, "cluster": "local", "workload": "set", "concurrency": 2}  # noqa: RUF012

    def __init__(self, flaw="", has_good_disk=False):
        self.flaw, self.survives = flaw, {"disk": not has_good_disk}

    def commands(self, node, nodes):
        return {
            "server": [sys.executable, "-IS", "-c", SERVER, node.data, node.listen, str(node.port), self.flaw]
        }

    @fault
    def compact(self, node):
        ask(node, "compact")


class NotesClient(Client):
    script = LedgerClient.script

    def execute(self, space, command):
        ask(self.node, f"{space} {command}")

    def dump(self, space):
        return {"notes": sorted(set(ask(self.node, space)))}


class Notes(Ledger):
    """The same server, with a client that only has commands."""

    client = NotesClient
    run = {"nodes": 1, "cluster": "local"}  # noqa: RUF012
