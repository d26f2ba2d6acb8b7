"""A campaign on a local Dask cluster."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from stormcellar.harness.fuzz import campaign as campaigns
from stormcellar.harness.fuzz.campaign import Campaign, on_dask
from stormcellar.harness.planning.plan import PlanError
from tests.harness.fuzz.test_campaign import SHORT, play


@pytest.mark.real
def test_same_results_after_death_of_worker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    import distributed  # slow import, which other workers need not make

    monkeypatch.setattr(campaigns, "AT_ONCE", 0)
    for name in ("dask", "alone"):
        (tmp_path / name).mkdir()
    campaign = Campaign(tmp_path / "dask", SHORT)
    with distributed.LocalCluster(
        n_workers=1, threads_per_worker=1, host="127.0.0.1", dashboard_address=None
    ) as cluster:
        [worker] = [each.pid for each in cluster.workers.values()]
        with on_dask(cluster.scheduler_address) as executor:
            results = campaign.play(executor, 2, range(1, 7), lambda: False)
            seeds = [next(results).seed]
            os.kill(worker, signal.SIGKILL)
            seeds += [result.seed for result in results]
    assert sorted(seeds) == [1, 2, 3, 4, 5, 6]
    assert campaign.results == play(tmp_path / "alone", SHORT, 6).results


def test_wrong_address_is_named() -> None:
    with pytest.raises(PlanError, match="--dask abc: "), on_dask("abc"):
        pass
