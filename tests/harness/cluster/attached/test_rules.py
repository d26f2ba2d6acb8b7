from __future__ import annotations

from ipaddress import ip_network

from stormcellar.harness.cluster.attached.rules import REMOVE, Rules, dropped
from stormcellar.harness.cluster.containers.container import Attachment

NETWORK = Attachment("10.9.0.2", ip_network("10.9.0.0/24"), "10.9.0.1")


def test_no_rules_remove_the_table() -> None:
    assert Rules().script([NETWORK]) == REMOVE


def test_cut_containers_ignore_unknown_addresses() -> None:
    script = Rules(unheard=["10.9.0.3"], known=["10.9.0.3", "10.9.0.2", "fd00::3"]).script([NETWORK])
    assert 'ip saddr 10.9.0.3 counter drop comment "unheard"' in script
    strangers = "!= { 10.9.0.1, 10.9.0.2, 10.9.0.3 } drop"
    assert f"ip saddr 10.9.0.0/24 ip saddr {strangers}" in script
    assert f"ip daddr 10.9.0.0/24 ip daddr {strangers}" in script


def test_total_loss_needs_no_chance() -> None:
    assert 'ip saddr 10.9.0.3 counter drop comment "shaped"' in Rules(losses={"10.9.0.3": 1}).script(
        [NETWORK]
    )


def test_dropped_packets_by_kind() -> None:
    shown = """table inet stormcellar { chain input {
        ip saddr 10.9.0.3 counter packets 3 bytes 180 drop comment "unheard"
        ip saddr 10.9.0.4 counter packets 4 bytes 240 drop comment "unheard"
        ip saddr 10.9.0.4 numgen random mod 10000 < 3000 counter packets 2 bytes 9 drop comment "shaped"
    } }"""
    assert dropped(shown) == {"unheard": 7, "shaped": 2}
