"""Runs in the pods of `echoes.py`. A manager starts the server, which has a child for each connection."""

import os
import socket
import socketserver
import threading
import time

ECHO_PORT, FLOOD_PORT, PROBE_PORT = 7000, 7001, 7002


class Server(socketserver.ForkingTCPServer):
    address_family, allow_reuse_address, max_children = socket.AF_INET6, True, 1000


class Echo(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        while data := self.request.recv(65536):
            self.request.sendall(data)


def flood() -> None:
    with socket.create_server(("", FLOOD_PORT)) as server:
        while True:
            with server.accept()[0] as client:
                client.settimeout(2)
                try:
                    while True:
                        client.sendall(b"x" * 65536)
                except OSError as error:
                    print("stalled" if isinstance(error, TimeoutError) else error, flush=True)


def answer_probes() -> None:
    with socket.create_server(("", PROBE_PORT)) as server:
        while True:
            server.accept()[0].close()


if __name__ == "__main__":
    if os.fork() == 0:
        Server(("::", ECHO_PORT), Echo).serve_forever()
    for work in (flood, answer_probes):
        threading.Thread(target=work, daemon=True).start()
    while True:
        time.sleep(60)
