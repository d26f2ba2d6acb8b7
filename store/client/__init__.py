"""The Python client of the store.

Read `operations.py` first.

`open_cluster` opens a client of the whole cluster, for trio, asyncio or blocking code. It sends each request
to an owner of the key, and retries on another node where that is safe. `connect` opens one connection to one
node, on trio. Both have the methods of `Operations` and raise the errors of `store/client/errors.py`.
"""

from __future__ import annotations

from stormcellar.store.client.blocking import BlockingCluster
from stormcellar.store.client.connection import Client, connect
from stormcellar.store.client.errors import (
    BadRequest,
    LeaseLost,
    Locked,
    Lost,
    Mismatch,
    NotAdmitted,
    NotSent,
    NotServed,
    OtherCluster,
    StoreError,
    WrongKind,
)
from stormcellar.store.client.leases import Lease
from stormcellar.store.client.locks import Leader, Lock
from stormcellar.store.client.opening import open_cluster
from stormcellar.store.client.operations import LEVEL, MERGED, TIMEOUT_S, Operations
from stormcellar.store.client.pool import Cluster
from stormcellar.store.client.read_models import project, read_row, read_rows, rebuild
from stormcellar.store.client.tokens import Token
from stormcellar.store.client.watches import Entry
from stormcellar.store.core.messages import Access
from stormcellar.store.net.security import secret, tls

__all__ = [
    "LEVEL",
    "MERGED",
    "TIMEOUT_S",
    "Access",
    "BadRequest",
    "BlockingCluster",
    "Client",
    "Cluster",
    "Entry",
    "Leader",
    "Lease",
    "LeaseLost",
    "Lock",
    "Locked",
    "Lost",
    "Mismatch",
    "NotAdmitted",
    "NotSent",
    "NotServed",
    "Operations",
    "OtherCluster",
    "StoreError",
    "Token",
    "WrongKind",
    "connect",
    "open_cluster",
    "project",
    "read_row",
    "read_rows",
    "rebuild",
    "secret",
    "tls",
]
