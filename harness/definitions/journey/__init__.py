"""Journeys: ordinary requests without a rule, for which the application is its own specification.

Whatever it does when requests come one at a time counts as correct (docs/design/applications.md). Read
`workload.py` first. It records the requests that reach `proxy.py`, and has `harness/overlaps/` play and judge
each try. `derived.py` adds the pairs that the journey lacks.
"""
