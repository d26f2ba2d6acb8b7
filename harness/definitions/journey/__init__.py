"""Journeys: ordinary requests without a rule, for which the application is its own specification.

Whatever it does when requests come one at a time counts as correct (docs/design/journeys.md). Read
`workload.py` first. It records the requests with `recording.py`, plays each try with `session.py`, and
has it judged by `comparison.py`. `derived.py` adds the pairs that the journey lacks, with the
help of `derivation/`.
"""
