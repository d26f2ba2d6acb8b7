"""CI runs this at every landing. It is one test, so that the lab and Redis only start once."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.command import doubts, part, result_of
from tests.support.kubernetes import NEEDS, Lab, allow_helpers, install_sentinel

pytestmark = [NEEDS, pytest.mark.real]


@pytest.mark.timeout(360)
def test_redis_is_green_and_red(kubernetes_lab: Lab, tmp_path: Path) -> None:
    """Redis survives the loss of one link. But once it is isolated, its primary keeps acknowledging writes,
    which it drops when it follows its successor."""
    lab, redis = kubernetes_lab, install_sentinel(kubernetes_lab)
    options = [*redis.options, "--system", "redis", "--helper-image", allow_helpers(lab), "--json"]

    def run(*words: str) -> tuple[int, dict[str, Any]]:
        done = lab.harness(tmp_path, "run", *options, "--workload", "set", "--rate", "20", *words)
        return done.returncode, result_of(done)

    code, result = run("--situation", "partition:bridge@primary; wait requests", "--time-limit", "1")
    assert (code, doubts(result)) == (0, {})
    code, result = run("--situation", "partition:isolate@primary", "--time-limit", "1")
    assert (code, result["failures"], part(result, "set")["status"]) == (1, [], "invalid")
    redis.remove()
