"""The pytest plugin, a thin layer over `stormcellar.run`. See docs/reference/options.md.

Read `fixtures.py` first. `harness/pytest_plugin.py` declares the options, and loads it with `--chaos`.

fixtures            `chaos_cluster` and `chaos_run`
clusters            the arguments of `chaos_cluster`, as those of `run`
coverage            the lines that ran in nodes, for pytest-cov
terminal_summary    a line for each run at the end of pytest's output
plan_files          the plans of failed runs as tests
"""

from stormcellar.harness.core.interfaces.calls import Answer, Refused
from stormcellar.harness.definitions.database.node import Node

__all__ = ["Answer", "Node", "Refused"]
