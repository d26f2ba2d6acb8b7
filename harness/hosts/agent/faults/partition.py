"""Drops packets with iptables: those of some peers (a partition), or those of all clients.

Packets are dropped where they arrive, as if lost on the way; replies to clients are dropped where they leave.
Each fault has its own chains, so they can change independently.
"""

from __future__ import annotations

from itertools import product

from stormcellar.harness.hosts.agent.context import OPERATIONS, Context, HostError, Value
from stormcellar.harness.hosts.agent.controller_address import find_controller, spare_controller
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux import icmp, iptables
from stormcellar.harness.hosts.agent.linux.iptables import Chain, Rules, ip_version

CUT = (Chain(iptables.PREFIX + "CUT", "INPUT"),)
CLIENTS = (Chain(iptables.PREFIX + "CLIENTS", "INPUT"), Chain(iptables.PREFIX + "ANSWERS", "OUTPUT"))
HEARD_LIMIT_S = 0.5
"""For delayed packets; others arrive at once."""
POLL_S = 0.02


@OPERATIONS.add("cut")
def cut(context: Context, args: Value) -> Value:
    """Drops packets from the addresses `peers` only, and with a `token` starts to collect calls. Of the
    addresses `at_ports`, it drops the TCP and UDP packets to and from the `ports`. `dropped`: packets that
    the previous rules dropped, by address."""
    at_ports = args.get("at_ports", {})
    spare_controller({**args["peers"], **at_ports})
    matches = [(address, "") for address in args["peers"].values()]
    for address, protocol, end in product(at_ports.values(), ("tcp", "udp"), ("dport", "sport")):
        matches += [(address, f"-p {protocol} -m {protocol} --{end} {int(port)} ") for port in args["ports"]]
    rules: dict[int, dict[Chain, list[str]]] = {}
    for address, match in matches:
        version = ip_version(address)
        here = rules.setdefault(version, {CUT[0]: [*iptables.NEIGHBOURS[version]]})
        here[CUT[0]].append(f"-s {address} {match}-j DROP")
    found = iptables.lay(context, rules, CUT)
    if "token" in args:
        icmp.listen(context, args["token"], ip_version(args["address"]))
    return {"dropped": iptables.by_address(found)}


@OPERATIONS.add("heard")
def heard(context: Context, args: Value) -> Value:
    """`heard`: peers whose calls arrived, after a short wait for the `wanted` ones. `dropped`: packets
    dropped so far by address, after a short wait for one from each."""
    names = icmp.heard(context, args["wanted"], HEARD_LIMIT_S)
    dropped: dict[str, int] = {}

    def all_have_dropped() -> bool:
        dropped.update(iptables.by_address(iptables.counts(context, CUT)))
        return all(dropped.values())

    wait_until(all_have_dropped, HEARD_LIMIT_S, POLL_S)
    return {"heard": names, "dropped": dropped}


@OPERATIONS.add("cut-clients")
def cut_clients(context: Context, args: Value) -> Value:
    """Drops packets to the TCP port `port` from addresses other than `nodes`, and the port's replies to
    them. The same holds for the `further_ports`, apart from the one through which this host is controlled."""
    port = int(args["port"])
    controller = find_controller()
    if controller is not None and port == controller.port:
        raise HostError(f"cannot cut off port {port}: the harness controls this host through it")
    spared = {port} if controller is None else {port, controller.port}
    ports = [port, *sorted(set(map(int, args.get("further_ports", ()))) - spared)]
    rules: dict[int, Rules] = {}
    for version in (4, 6):
        nodes = [address for address in args["nodes"] if ip_version(address) == version]
        if nodes:
            coming = ["-i lo -j RETURN", *(f"-s {address} -j RETURN" for address in nodes)]
            going = ["-o lo -j RETURN", *(f"-d {address} -j RETURN" for address in nodes)]
            coming += [f"-p tcp -m tcp --dport {number} -j DROP" for number in ports]
            going += [f"-p tcp -m tcp --sport {number} -j DROP" for number in ports]
            rules[version] = {CLIENTS[0]: coming, CLIENTS[1]: going}
    return _dropped(iptables.lay(context, rules, CLIENTS))


@OPERATIONS.add("heal-clients")
def heal_clients(context: Context, args: Value) -> Value:
    """`dropped`: packets to and from clients."""
    return _dropped(iptables.lay(context, {}, CLIENTS))


@OPERATIONS.add("clients-dropped")
def clients_dropped(context: Context, args: Value) -> Value:
    return _dropped(iptables.counts(context, CLIENTS))


def _dropped(found: list[iptables.Counted]) -> Value:
    return {"dropped": sum(rule.packets for rule in found if rule.drops)}
