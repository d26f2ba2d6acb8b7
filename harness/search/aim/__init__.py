"""The search that aims at what an application was seen to do (docs/design/search.md).

Read `search.py` first, which is the phase, and then `planner.py`. Scenarios, journeys and databases each
have a planner, in the module of that name. `holds.py` makes the races, and `faults.py` plans the faults.
`cycles.py` chooses the holds, and `queue.py` orders the tries; `pytest --races` uses these two, too.
`fair_queue.py` lets the first tries of each kind of fault come early.
`journey_books.py` says which of a journey's writes were searched, and `derived_pairs.py` plans the
tries of the pairs that were derived from its requests.
"""
