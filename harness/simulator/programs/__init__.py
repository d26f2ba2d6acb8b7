"""Users' Python programs in the simulator: `harness/simulator/inside/` is inside their processes."""
