"""Lets clients leave during a request, although no proxy stands between them and the node.

A rule of nftables takes the last packet of a request away, resets its client, and passes a copy to us
(NFLOG). We deliver that copy, or its beginning, with the flag FIN. So the server reads a request or a part of
one, and then the end of the stream. This also works on open connections, and no other packet waits for us.
"""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from random import Random
from select import select

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.controller_address import find_controller
from stormcellar.harness.hosts.agent.faults.reset import some_requests
from stormcellar.harness.hosts.agent.linux import nflog
from stormcellar.harness.hosts.agent.linux.iptables import ip_version
from stormcellar.harness.hosts.agent.linux.segments import Segment

KIND = "disconnects"
"""The kind of our undo-log entry, which has no arguments."""
TABLE = "inet stormcellar_disconnects"
REMOVE = f"add table {TABLE}\ndelete table {TABLE}\n"
GROUP = 21315
"""An arbitrary group of NFLOG. If another program listens to it, the fault is refused."""
CUT_SHARE = 0.6
"""The fraction of the leaving clients that do not finish their request."""
POLL_S = 0.02


def cut_length(size: int, random: Random) -> int:
    """How many bytes of a request arrive. Most cuts are near its end, because that is where protocols put
    the value, which may be much shorter than the headers."""
    return size - int(size ** random.random())


class Courier(threading.Thread):
    """Delivers the packets that the rule has taken away, and counts them."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.delivered = self.cut = 0
        self._log = nflog.listen(GROUP)
        self._random = Random()
        self._is_ending = False

    def run(self) -> None:
        with self._log:
            while True:
                if select([self._log], [], [], POLL_S)[0]:
                    with suppress(OSError):  # a packet that is lost leaves a plain reset
                        for packet in nflog.receive(self._log):
                            self._deliver(packet)
                elif self._is_ending:
                    return

    def end(self) -> None:
        self._is_ending = True
        self.join()

    def _deliver(self, packet: bytes) -> None:
        segment = Segment.parse(packet)
        if segment is None or not segment.data:
            return
        size = len(segment.data)
        length = cut_length(size, self._random) if self._random.random() < CUT_SHARE else size
        with socket.socket(segment.family, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
            raw.sendto(segment.ending_after(length), (segment.destination, 0))
        self.delivered += 1
        self.cut += length < size


@OPERATIONS.add("disconnect-clients")
def disconnect_clients(context: Context, args: Value) -> Value:
    """Strikes the `fraction` of the requests to the `port` that come from none of the addresses `nodes`."""
    controller = find_controller()
    if controller is not None and controller.port == args["port"]:
        raise HostError(f"cannot target port {controller.port}: the harness controls this host through it")
    command.find("nft")  # first, as without the program there is nothing to undo
    stop_disconnecting(context, {})
    try:
        courier = context.state[KIND] = Courier()
    except OSError as error:
        raise HostError(
            f"cannot listen to group {GROUP} of NFLOG, which needs the kernel module nfnetlink_log: {error}"
        ) from None
    courier.start()
    lines = [
        f"table {TABLE} {{",
        "chain input { type filter hook input priority -300; policy accept;",
        *[f"{'ip' if ip_version(node) == 4 else 'ip6'} saddr {node} return" for node in args["nodes"]],
        f"{some_requests([args['port']], args['fraction'])} log group {GROUP} queue-threshold 1 "
        "reject with tcp reset",
    ]
    context.undo.add(KIND, {})
    command.run(["nft", "-f", "-"], stdin="\n".join([REMOVE, *lines, "}", "}", ""]))
    return {}


@OPERATIONS.add("stop-disconnecting")
def stop_disconnecting(context: Context, args: Value) -> Value:
    """`left` is the number of requests that have lost their client, of which some were `cut`."""
    for entry in [entry for entry in context.undo.open() if entry.kind == KIND]:
        undo(entry.args)
        context.undo.done(entry.n)
    courier = context.state.pop(KIND, None)
    if courier is None:
        return {"left": 0, "cut": 0}
    courier.end()
    return {"left": courier.delivered, "cut": courier.cut}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    command.run(["nft", "-f", "-"], stdin=REMOVE)
    return f"the table {TABLE}: removed"
