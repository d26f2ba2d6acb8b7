"""A second response to a command of Redis' protocol is a finding of that command."""

import socketserver
import threading
from contextlib import closing, nullcontext

import pytest
import redis

from stormcellar.systems import Namespace
from stormcellar.systems.clients.redis_databases import Databases
from stormcellar.systems.clients.redis_tagged import ForeignKeys

OK, ERROR = b"+OK\r\n", b"-ERR no\r\n"


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while line := self.rfile.readline():
            words = line.split()
            if line.startswith(b"*"):
                words = [self.rfile.readline().strip() for _ in range(2 * int(line[1:]))][1::2]
            usual = {b"ECHO": b"+%b\r\n" % words[-1], b"PING": b"+PONG\r\n"}
            self.wfile.write((usual | self.server.responses).get(words[0], OK))


@pytest.mark.parametrize("keys", [Databases, ForeignKeys])
@pytest.mark.parametrize(
    ("responses", "is_finding"),
    [
        ({b"GETDEL": OK + OK}, True),
        ({b"GETDEL": OK + ERROR}, True),
        ({}, False),
        ({b"ECHO": ERROR}, False),
        ({b"ECHO": ERROR, b"PING": ERROR}, False),
    ],
)
def test_second_response(keys, responses, is_finding):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.responses, server.daemon_threads = responses, True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with closing(keys(redis.Redis(*server.server_address, protocol=2))) as client:
            with pytest.raises(AssertionError, match="more than one") if is_finding else nullcontext():
                client.execute(Namespace("ns1"), "GETDEL k1")
            client.execute(Namespace("ns1"), "SET k1 v1")
        server.shutdown()
