"""The engine that carries out a run, whichever system, cluster and workload it has.

Read `plan/plan.py` first, which holds the settings of a run, and then `runner/run.py`, which carries them
out.

runner/         performs the operations and the faults, and records the history
interleaving/   scripts, and the gate that holds a step until its turn
world/          virtual time, with the simulated network, clocks and disks
records/        the run directory
plan/           the settings of a run
generators/     the operations as immutable values, derived from a seed
interfaces/     what workloads, faults and clusters implement
"""
