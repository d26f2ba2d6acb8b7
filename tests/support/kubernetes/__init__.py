"""A real Kubernetes, and databases that run on it.

    def test_something(kubernetes_lab, tmp_path):  # the tests of one process share this lab
        redis = install_sentinel(kubernetes_lab)
        kubernetes_lab.harness(tmp_path, "drill", *redis.options, "--url", redis.url)

`lab.py` has the lab, `images.py` its images, and `databases.py` installs servers. Mark a test with `NEEDS`.
To try something by hand, run `python -m tests.support.kubernetes DIRECTORY DATABASE...`.
"""

from __future__ import annotations

from tests.support.kubernetes.databases import (
    Installed,
    allow_helpers,
    install_patroni,
    install_sentinel,
    install_store,
    new_namespace,
)
from tests.support.kubernetes.lab import CONTEXT, NEEDS, Lab, kubernetes

__all__ = [
    "CONTEXT",
    "NEEDS",
    "Installed",
    "Lab",
    "allow_helpers",
    "install_patroni",
    "install_sentinel",
    "install_store",
    "kubernetes",
    "new_namespace",
]
