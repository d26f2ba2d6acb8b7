"""Runs workloads and faults on clusters, and analyzes and reports the results.

Read docs/ARCHITECTURE.md first, because it maps the fourteen folders. Then begin with `api/run.py` for a test
in Python, with `races/entry/plugin.py` for `pytest --races`, or with `cli.py` for the command `harness`.
"""
