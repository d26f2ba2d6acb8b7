"""Refuses what a client has kept from another cluster, or from before a restore."""

from __future__ import annotations

from stormcellar.store.core.messages import OTHER_CLUSTER, Failed, Identity


def id_text(cluster_id: int) -> str:
    return f"{cluster_id:016x}" if cluster_id else "none"


def other_cluster(subject: str, its_id: int, own_id: int) -> str:
    return (
        f"{subject} is from the cluster {its_id:016x}, but this is {own_id:016x}, which has been restored "
        "since or is another one"
    )


def refusal_of(request_id: int, subject: str, its_id: int, node: Identity, remedy: str) -> Failed | None:
    """None if `subject` names the cluster of `node`, or none. A node may learn its cluster's id a moment
    later than a client does, and then recognizes it as the instance id of one of its kin."""
    if its_id in (0, node.cluster_id):
        return None
    if node.cluster_id:
        reason = other_cluster(subject, its_id, node.cluster_id)
        return Failed(request_id, OTHER_CLUSTER, f"{reason}; {remedy}")
    if its_id in node.kin:
        return None
    return Failed(
        request_id, "unavailable", f"this node cannot tell yet whether {subject} is from its cluster"
    )
