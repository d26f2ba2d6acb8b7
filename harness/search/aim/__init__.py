"""The search that aims at what an application was seen to do (docs/design/harness.md).

Read `search.py` first, which is the phase, and then `planner.py`. Scenarios, journeys and databases each
have a planner, in the module of that name. `holds.py` makes the races, and `faults.py` plans the faults.
`harness/overlaps/` chooses the holds, as it does for `pytest --races`, and orders the tries.
`fair_queue.py` lets the first tries of each kind of fault come early.
For a journey, `journey_coverage.py` says what was covered, `journey_books.py` which writes were searched, and
`journey_failures.py` which failures are alike. `derived_pairs.py` plans the tries of its derived pairs.
"""
