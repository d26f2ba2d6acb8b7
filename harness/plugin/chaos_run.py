"""The names that earlier releases had for the return values of the fixtures."""

from stormcellar.harness.api.options import Placed as ChaosCluster
from stormcellar.harness.api.result import Result as ChaosRun

__all__ = ["ChaosCluster", "ChaosRun"]
