"""Runs workloads and faults on clusters, and analyzes and reports the results. See docs/ARCHITECTURE.md."""
