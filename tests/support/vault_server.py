"""Registers that the first node owns, and copies to all others before it responds.

    vault_server.py FLAW RELEASE DATA HOST PORT HOSTS...

Release 1 stores its values as a JSON object, and release 2 as a list of pairs. The flaws:

wipe       an owner without data starts empty, instead of fetching a copy
replace    the others delete their copies when the owner is expelled
removed    the owner panics if it is asked for its status once it is expelled
upgrade    release 2 skips the file of release 1
downgrade  release 1 panics at the file of release 2
"""

import json
import os
import socket
import socketserver
import sys
import threading
import time

flaw, release, data, host, port, *hosts = sys.argv[1:]
is_owner, path, lock = hosts[0] == "self", f"{data}/values", threading.Lock()
others = [other for other in hosts if other != "self"]
is_expelled = False


def ask(other, **request):
    with socket.create_connection((other, int(port)), timeout=1) as peer, peer.makefile("rw") as lines:
        print(json.dumps(request), file=lines, flush=True)
        return json.loads(lines.readline())


def load():
    if not os.path.exists(path):
        return None
    with open(path) as file:
        stored = json.load(file)
    if flaw == "downgrade" and release == "1" and isinstance(stored, list):
        print("panic: unknown format", flush=True)
        os._exit(2)
    return {} if flaw == "upgrade" and release == "2" and isinstance(stored, dict) else dict(stored)


def save(values):
    with open(f"{path}.new", "w") as file:
        json.dump(values if release == "1" else list(values.items()), file)
    os.replace(f"{path}.new", path)


def fetch():
    while True:
        try:
            return ask(others[0], op="fetch")
        except (OSError, ValueError):
            time.sleep(0.05)


def own(key, op, value=None, expect=None):
    values = load()
    held = values.get(key)
    if op == "write" or (op == "cas" and held == expect):
        values[key] = value
        for other in others:
            ask(other, op="copy", values=values)
        save(values)
    return held


def keep(op, values=None):
    global is_expelled
    if op == "copy" and is_expelled:
        raise OSError("the owner is no member")
    if op == "copy":
        save(values)
    if op in ("expel", "admit"):
        is_expelled = op == "expel"
    if op == "expel" and flaw == "replace":
        save({})
    return is_expelled if op == "status" else load() or {}


def status():
    if flaw == "removed" and is_owner and ask(others[0], op="status"):
        print("panic: not a member", flush=True)
        os._exit(2)
    return release


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        try:
            for line in self.rfile:
                request = json.loads(line)
                if request["op"] == "version":
                    response = status()
                elif "key" in request and not is_owner:
                    response = ask(hosts[0], **request)
                else:
                    with lock:
                        response = own(**request) if is_owner else keep(**request)
                self.wfile.write(f"{json.dumps(response)}\n".encode())
        except (OSError, ValueError):
            pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


stored = load()
if stored is None and is_owner and flaw != "wipe":
    stored = fetch()
save(stored or {})
Server((host, int(port)), Handler).serve_forever()
