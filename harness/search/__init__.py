"""The search for failures, which decides which run comes next, and shrinks the runs that fail.

Tests, `pytest --races`, `harness fuzz` and the mutants all use one loop, and differ in the phases that they
give it. Read `loop.py` first, and docs/design/harness.md for the reasons.

loop             plays phase after phase, and handles time, Ctrl-C, and the way from a failure to a finding
phase            the interface of a phase
suspects         a failure that is still to be confirmed
findings         the failures with one cause
examination      repeats and shrinks failures of real servers, as jobs beside the others
time_left        the time that is left, in words
time_limit       sets time aside for confirming failures
player           plays jobs in this process or in workers
kept_findings    the findings that a test keeps for its next command
fingerprint      tells whether the project has changed since an earlier command
reuse            the phase that tries those findings again
accepted_names   writes the names of accepted findings into the user's file
aim/             the aimed tries
fuzz/            the random runs
shrink/          the smallest run that fails for the same reason
"""
