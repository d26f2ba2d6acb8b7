from __future__ import annotations

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.pods import Owner, Pod, Pods

OPERATOR = Owner("Cluster", "db", "1")


def pod(name: str, uid: str = "", owner: Owner = OPERATOR, **fields: bool) -> Pod:
    return Pod(name, uid or name, "", (), (), (), True, False, False, owner, {}, {})._replace(**fields)  # type: ignore[arg-type]


def following(*first: Pod, selector: str = "app=db", beside: tuple[Pod, ...] = ()) -> Pods:
    pods = Pods(Kubectl("lab", "shop"), selector, first)
    pods.note_all([*first, *beside])
    return pods


def uids(pods: Pods) -> list[str | None]:
    return [present.uid if (present := pods.of(node)) else None for node in pods.names]


def test_successors_keep_their_names():
    pods = following(pod("a"), pod("b"))
    pods.note_all([])
    assert uids(pods) == [None, None]
    pods.note_all([pod("b", "b2")])
    assert uids(pods) == [None, "b2"]


def test_successor_waits_for_predecessor():
    pods = following(pod("a"), pod("b"))
    pods.note_all([pod("a", is_deleted=True), pod("b"), pod("c")])
    assert uids(pods) == ["a", "b"]
    pods.note_all([pod("b"), pod("c")])
    assert uids(pods) == ["c", "b"]


def test_job_never_succeeds():
    pods = following(pod("a"))
    pods.note_all([pod("backup", owner=Owner("Job", "backup", "2"))])
    assert uids(pods) == [None]


def test_unnamed_pod_never_succeeds():
    pods = following(pod("a"), selector="", beside=(pod("unnamed"),))
    pods.note_all([pod("unnamed"), pod("foreign", owner=Owner("Cluster", "other", "2"))])
    assert uids(pods) == [None]


def test_unnamed_pod_stays_foreign_when_replaced():
    pods = following(pod("a"), selector="", beside=(pod("unnamed"),))
    pods.note_all([pod("unnamed", "again")])
    assert uids(pods) == [None]


def test_scaled_stateful_set_adds_no_successor():
    owner = Owner("StatefulSet", "db", "1")
    pods = following(pod("db-0", owner=owner))
    pods.note_all([pod("db-1", owner=owner)])
    assert uids(pods) == [None]
