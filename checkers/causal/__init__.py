"""Causal consistency, by the bad patterns of Bouajjani, Enea, Guerraoui and Hamza (POPL 2017).

Read `variants.py` first.

variants  CC, CCv and CM: `Causal().check(history)`
order     the causal order as vector clocks, and the patterns of CC and CCv
memory    the patterns of CM, for histories that are not too long
"""

from stormcellar.checkers.causal.variants import Causal

__all__ = ["Causal"]
