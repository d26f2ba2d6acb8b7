"""The errors of the client. `definite` means that the request certainly had no effect.

StoreError
+-- NotSent           definite: no node received the request
|   +-- BadRequest    definite: invalid for every node
|   +-- NotAdmitted   definite: authentication failed, or the node is of another cluster
+-- Lost              not definite: no answer
+-- NotServed         refused by a node; `definite` depends on the code
|   +-- Mismatch      cas, or expect in a transaction: the key has another value
|   +-- Locked        definite: transactions of others held the key until the timeout, or a lock is taken
|   +-- OtherCluster  definite: the cluster has been restored, or another one is at its addresses
+-- LeaseLost         a lease or lock has expired, or another client has changed one of its keys
+-- WrongKind         the key holds another kind of data than the read expects
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.messages import DEFINITE, OTHER_CLUSTER, Failed


class StoreError(Exception):
    """`definite`: the request certainly had no effect."""

    definite = False


class NotSent(StoreError):
    """No node received the request."""

    definite = True


class BadRequest(NotSent):
    """The key or the value has an invalid size or type."""


class NotAdmitted(NotSent):
    """Authentication failed, or the node belongs to another cluster."""


class Lost(StoreError):
    """The request was sent, but the connection broke or the time was up before an answer."""


class NotServed(StoreError):
    """A node refused the request; `code` is a key of `DEFINITE`."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(f"{code}: {text}" if text else code)
        self.code = code
        self.definite = DEFINITE.get(code, False)


class Mismatch(NotServed):
    """A cas or a transaction found another value than expected, and changed nothing."""


class Locked(NotServed):
    """Transactions of others held a key for the whole timeout, or another client holds a lock; nothing was
    changed."""


class OtherCluster(NotServed):
    """The client, or the context or position that it has presented, is from before a restore or from another
    cluster. Nothing was changed. Forget what you have read, and open a new client."""


class WrongKind(StoreError):
    """The key holds another kind of data than the method reads."""

    definite = True


class LeaseLost(StoreError):
    """A lease or lock has expired, or another client has changed one of its keys. Somebody else may have
    held it while this client went on working."""

    definite = True


CLOSED: Final = "the client has been closed"


def is_temporary(error: StoreError) -> bool:
    """Whether the same request may succeed later."""
    if isinstance(error, NotServed):
        return error.code not in ("bad-request", "too-large", "forbidden", "mismatch", OTHER_CLUSTER)
    return not isinstance(error, BadRequest | WrongKind | LeaseLost)


def refusal(failed: Failed) -> NotServed:
    kind = {"mismatch": Mismatch, "locked": Locked, OTHER_CLUSTER: OtherCluster}.get(failed.code, NotServed)
    return kind(failed.code, failed.text)
