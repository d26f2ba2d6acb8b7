"""The StatefulSet and its description in examples/kubernetes."""

from __future__ import annotations

import shutil
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.support.command import doubts, result_of
from tests.support.kubernetes import NEEDS, Lab, install_store
from tests.support.kubernetes.databases import STORE_MANIFEST

pytestmark = [NEEDS, pytest.mark.real]


def test_store_survives_a_deleted_pod(kubernetes_lab: Lab, tmp_path: Path) -> None:
    lab, store = kubernetes_lab, install_store(kubernetes_lab)
    uids = ("get", "pods", *store.pods, "--output=jsonpath={.items[*].metadata.uid}")
    before = store.kubectl(*uids).split()
    shutil.copy(STORE_MANIFEST.with_name("pods.py"), tmp_path)
    options = [*store.options, "--system", "pods:Store", "--relay-image", lab.load("python"), "--json"]
    password = urlsplit(store.url).password or ""
    done = lab.harness(tmp_path, "drill", *options, "--incidents", "planned-restart", STORE_PASSWORD=password)
    result = result_of(done)
    assert doubts(result) == {}
    assert [played["row"]["lost"] for played in result["drill"]["incidents"]] == [0]
    assert len(set(store.kubectl(*uids).split()) - set(before)) == 1
    store.remove()
