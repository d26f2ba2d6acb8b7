"""Resets connections with the statement `reject` of nftables, which drops a packet and resets its sender.

For a lost response the client must learn of the reset, too. So the rules choose the connection when the
request arrives, and then drop the server's acknowledgements. The client therefore sends the request again,
and once the server's end has been reset, the server's kernel answers that with a reset of its own.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.controller_address import find_controller

KIND = "resets"
"""The kind of our undo-log entry, which has no arguments."""
TABLE = "inet stormcellar_resets"
REMOVE = f"add table {TABLE}\ndelete table {TABLE}\n"
"""Also works if the table does not exist."""
CHOSEN = "set chosen { type inet_service; flags dynamic, timeout; timeout 2s; }"
"""The ports of the clients whose next response is lost. A request that gets no response leaves it in time."""
_FLAGS = "tcp flags & (psh | syn | rst | fin) =="
_COUNTED = re.compile(r"counter packets (\d+)")


def some_requests(ports: Iterable[int], fraction: float) -> str:
    """Matches this fraction of the requests. TCP sets the flag PSH on the last packet of each write."""
    drawn = f"numgen random mod 10000 <= {round(fraction * 10_000) - 1}"
    return f'iif != "lo" tcp dport {_as_set(ports)} {_FLAGS} psh {drawn}'


def _as_set(ports: Iterable[int]) -> str:
    return f"{{ {', '.join(str(int(number)) for number in ports)} }}"


def rules(side: str, ports: Iterable[int], fraction: float) -> dict[str, list[str]]:
    """The rules by hook that strike the requests to these TCP ports, or their responses. Their table needs
    the set `CHOSEN`."""
    ports = list(ports)
    request = some_requests(ports, fraction)
    reject = 'counter reject with tcp reset comment "reset"'
    if side == "request":
        return {"input": [f"{request} {reject}"], "output": []}
    answer = f'oif != "lo" tcp sport {_as_set(ports)} tcp dport @chosen {_FLAGS}'
    return {
        "input": [f"{request} add @chosen {{ tcp sport }}"],
        "output": [f"{answer} psh delete @chosen {{ tcp dport }} {reject}", f"{answer} 0 drop"],
    }


@OPERATIONS.add("reset-connections")
def reset_connections(context: Context, args: Value) -> Value:
    """Resets the `fraction` of the requests to the `ports`, or of their responses, as `side` says."""
    controller = find_controller()
    if controller is not None and controller.port in args["ports"]:
        raise HostError(f"cannot reset port {controller.port}: the harness controls this host through it")
    lines = [REMOVE, f"table {TABLE} {{", CHOSEN]
    for hook, own in rules(args["side"], args["ports"], args["fraction"]).items():
        lines += [f"chain {hook} {{ type filter hook {hook} priority -300; policy accept;", *own, "}"]
    command.find("nft")  # first, as without the program there is nothing to undo
    context.undo.add(KIND, {})
    command.run(["nft", "-f", "-"], stdin="\n".join([*lines, "}", ""]))
    return {}


@OPERATIONS.add("stop-resetting")
def stop_resetting(context: Context, args: Value) -> Value:
    """`resets`: the number of packets that were replaced by a reset."""
    count = 0
    for entry in [entry for entry in context.undo.open() if entry.kind == KIND]:
        shown = command.run(["nft", "-f", "-"], stdin=f"add table {TABLE}\nlist table {TABLE}\n")
        count += sum(map(int, _COUNTED.findall(shown)))
        undo(entry.args)
        context.undo.done(entry.n)
    return {"resets": count}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    command.run(["nft", "-f", "-"], stdin=REMOVE)
    return f"the table {TABLE}: removed"
