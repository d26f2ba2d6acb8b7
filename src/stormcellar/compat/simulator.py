"""A function that the simulator no longer needs."""

from stormcellar.harness.simulator.programs.warm_starts import _own_pool


def kept_processor_time_s() -> float:
    """The processor time that `os.times` does not count yet, because the servers are still running."""
    return sum(server.processor_time_s() for server in (_own_pool() or {}).values())
