"""The checkers, which judge a recorded history. They need neither the store nor the harness.

Read `history.py` first and then `verdict.py`, because they define what a checker takes and returns.
`sets.py` is an example of a checker, and `registry.py` lists them by name. See docs/design/checkers.md.
"""
