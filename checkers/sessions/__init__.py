"""Session guarantees (Terry et al. 1994): `Sessions().check(history)`.

Read `guarantees.py` first.

guarantees  the four guarantees, each by itself and all together
order       the constraints that the guarantees and the data put on the order of writes
siblings    two of the guarantees where a read returns several values
"""

from stormcellar.checkers.sessions.guarantees import Sessions
from stormcellar.checkers.sessions.siblings import SiblingSessions

__all__ = ["Sessions", "SiblingSessions"]
