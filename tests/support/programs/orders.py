"""A small shop for tests of scenarios: `orders.py HOST PORT DATA [BUG]`, and its clients.

lossy    orders are only in memory
double   a repeated order is charged again, and charging takes a while
late     charges become visible a second later, which is no bug
"""

import json
import os
import socket
import socketserver
import sys
import threading
import time

from stormcellar import Refused, Scenario, eventually, invariant, operation


def ask(node, *words):
    with socket.create_connection((node.host, node.port), 1) as there:
        there.sendall(json.dumps(words).encode() + b"\n")
        if not (line := there.makefile().readline()):
            raise ConnectionResetError
        return json.loads(line)


class Shop(Scenario):
    @operation(retry=True)
    def order(self, node, id, random):
        if not ask(node, "order", id, random.choice(["tea", "tea", "tea", "ink"])):
            raise Refused("sold out")
        return id

    @operation(order=order, reads=True)
    def look_up(self, node, order):
        assert ask(node, "has", order), f"order {order} is lost"

    @invariant
    def nothing_is_invented(self, node, history):
        charged = set(ask(node, "charges"))
        assert charged <= {each.id for each in history.ok("order") + history.unknown("order")}

    @eventually(within="3s")
    def each_order_is_charged_once(self, node, history):
        charges = ask(node, "charges")
        for order in history.ok("order"):
            assert charges.count(order.id) == 1, order


def serve(host, port, data, bug=""):
    log = open(os.devnull if bug == "lossy" else f"{data}/orders", "a+")  # noqa: SIM115
    log.seek(0)
    charges = [(line.strip(), 0.0) for line in log if line.endswith("\n")]
    lock = threading.Lock()

    def has(id):
        return any(id == charged for charged, _ in charges)

    def order(id, article):
        with lock:
            if article == "tea" and (bug == "double" or not has(id)):
                log.write(f"{id}\n")
                log.flush()
                charges.append((id, time.monotonic() + (bug == "late")))
        time.sleep(0.05 if bug == "double" else 0)
        return article == "tea"

    functions = {
        "order": order,
        "has": has,
        "charges": lambda: [id for id, visible in charges if visible <= time.monotonic()],
    }

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                name, *words = json.loads(line)
                self.wfile.write(json.dumps(functions[name](*words)).encode() + b"\n")

    socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = (
        True
    )
    socketserver.ThreadingTCPServer((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
