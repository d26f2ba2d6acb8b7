"""Checks append-only logs whose messages have offsets, and are polled in order, with or without transactions:
Jepsen's and Maelstrom's `kafka`, and the workloads `stream` and `stream-txn`.

Read `check.py` first. `accesses.py` reads the operations, and `logs.py` collects what they show about each
log. `contents.py`, `order.py` and `cycles.py` find the violations, and `doubts.py` decides whether the
history proves that a message is missing.
"""

from stormcellar.checkers.streams.accesses import NAMES, UNTOLD, Access, Placed
from stormcellar.checkers.streams.check import Streams
from stormcellar.checkers.streams.logs import Violation

__all__ = ["NAMES", "UNTOLD", "Access", "Placed", "Streams", "Violation"]
