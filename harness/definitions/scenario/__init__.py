"""Scenarios: a user's own operations and rules. See docs/how-to/scenarios.md.

Read `declarations.py` first for what a user writes, and then `workload.py` for how it runs.

declarations   `Scenario` and its decorators
assertions     failed `assert` statements, explained with their values
tracebacks     the failed assertion within an exception, and the text for other exceptions
http_statuses  responses with HTTP 500, as the usual clients receive them
unawaited      coroutines that a method never awaits
history        the operations so far, as rules see them
performer      calls one method of a scenario with the arguments that it asks for
set_up         runs one set-up step, and explains its failure
generators     the order of operations, retries and rules
workload       a scenario as a `Workload`
rules          the checker, which reads the results of the rules from the history
"""
