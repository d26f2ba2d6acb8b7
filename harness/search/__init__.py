"""The search for failures, which pytest, `harness fuzz` and the mutants all use.

loop      plays phase after phase, and handles time, Ctrl-C, and the way from a failure to a finding
phase     the interface of a phase; `aim/` and `fuzz/` have the main ones
player    plays jobs in this process or in workers
ledger    the findings that a test keeps for its next command
reuse     the phase that tries those findings again
"""
