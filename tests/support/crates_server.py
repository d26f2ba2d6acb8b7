"""A server of sets in a journal. The words in the file `flaws` beside it stand for its release."""

import json
import os
import signal
import socketserver
import sys
import threading
from pathlib import Path

host, port, folder = sys.argv[1:]
flaws = Path(sys.argv[0]).with_name("flaws").read_text().split()
sets, lock = {}, threading.Lock()


def fail(*lines, status):
    print(*lines, sep="\n", flush=True)
    os._exit(status)


def misbehave(verb):
    if f"{verb}-segfaults" in flaws:
        signal.raise_signal(signal.SIGSEGV)
    if f"{verb}-hangs" in flaws:
        threading.Event().wait()
    if f"{verb}-exits" in flaws:
        fail("the manifest is missing", status=1)
    if f"{verb}-gives-up" in flaws:
        fail("the folder belongs to another server", status=1)
    for file in ("cache", "index"):
        if f"{verb}-panics-in-{file}" in flaws:
            message = "panic: runtime error: invalid memory address or nil pointer dereference"
            fail(message, "", "goroutine 7 [running]:", "main.f(...)", f"\t/src/{file}.go:41 +0x1d", status=2)
    for harm in ("overflow", "shift"):
        if f"{verb}-logs-{harm}" in flaws:
            print(f"crates.c:7:3: runtime error: signed integer {harm}", flush=True)


def respond(key, verb, element=""):
    misbehave(verb)
    if "refuses" in flaws:
        return "error: log in first"
    if verb == "read":
        return json.dumps(sorted(sets.get(key, ())))
    for part in ("cache", "index"):
        if f"{verb}-corrupts-{part}" in flaws:
            return f"internal: the {part} is corrupt"
    if "drops" not in flaws:
        os.write(journal, f"{key} {element}\n".encode())
        sets.setdefault(key, set()).add(element)
    return "ok"


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with lock:
                response = respond(*line.decode().split())
            self.wfile.write(response.encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


def forget(*_):
    sets.clear()


os.chdir(folder)
misbehave("start")
if os.path.exists("journal"):
    if not os.path.exists("manifest"):
        misbehave("repair")
        fail("the manifest is missing", status=1)
    misbehave("restart")
    for record in [] if "forgets" in flaws else Path("journal").read_text().splitlines():
        sets.setdefault(record.split()[0], set()).add(record.split()[1])
    if "unlinks-manifest" in flaws:
        os.unlink("manifest")
Path("draft").touch()
os.rename("draft", "manifest")
if "forgets-in-pause" in flaws:
    signal.signal(signal.SIGCONT, forget)
journal = os.open("journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
Server((host, int(port)), Handler).serve_forever()
