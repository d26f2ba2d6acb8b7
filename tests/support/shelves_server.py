"""A server of named lists in namespaces, and of registers. `shelves.py` describes it.

Usage: shelves_server.py HOST PORT FOLDER FLAW
"""

import json
import os
import socketserver
import sys
import threading
import time
from pathlib import Path

host, port, folder, flaw = sys.argv[1:]
spaces, registers, cleared, lock = {}, {}, set(), threading.Lock()


def apply(space, verb, name, item=None):
    shelves = spaces.setdefault(space, {})
    if verb == "write":
        registers[name] = item
    elif verb == "create":
        shelves.setdefault(name, {"items": [], "loaded_at": time.time()})
    elif name not in shelves or verb not in ("put", "clear", "drop"):
        return {"error": f"cannot {verb} {name}"}
    elif verb == "drop":
        del shelves[name]
    else:
        shelves[name]["items"] = [*shelves[name]["items"], item] if verb == "put" else []
    return {}


def respond(space, verb, *arguments):
    if verb == "dump":
        return {"value": spaces.get(space, {})}
    if verb == "read":
        return {"value": registers.get(arguments[0])}
    if verb == "clear" and spaces.get(space, {}).get(arguments[0], {}).get("items"):
        if "panics" in flaw:
            print("panic: the shelf is not empty", flush=True)
            os._exit(2)
        if "freezes" in flaw:
            threading.Event().wait()
        if "leaks" in flaw:
            cleared.add(space)
            if len(cleared) > 1:
                threading.Event().wait()
    if verb not in flaw.split("+"):
        print(json.dumps([space, verb, *arguments]), file=log, flush=True)
    return apply(space, verb, *arguments)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for request in map(json.loads, self.rfile):
            with lock:
                response = json.dumps(respond(*request))
            self.wfile.write(response.encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


with Path(folder, "log").open("a+") as log:
    log.seek(0)
    for entry in map(json.loads, log):
        apply(*entry)
    Server((host, int(port)), Handler).serve_forever()
