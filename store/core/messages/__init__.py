"""The store's messages and stored records, as typed values; `store/net/wire.py` encodes them. One module per
family; tags are unique over all of them.

Read `base.py` first, and then `client.py`.
"""

from __future__ import annotations

from stormcellar.store.core.messages.base import *
from stormcellar.store.core.messages.client import *
from stormcellar.store.core.messages.gossip import *
from stormcellar.store.core.messages.hello import *
from stormcellar.store.core.messages.layout import *
from stormcellar.store.core.messages.records import *
from stormcellar.store.core.messages.repair import *
from stormcellar.store.core.messages.replica import *
from stormcellar.store.core.messages.watch import *

PeerMessage = Question | Answer | Gossip | EpochMessage | LastSeen | Traced | Subscribe | Changed
