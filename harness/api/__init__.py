"""`stormcellar.run`, on which pytest's fixtures are built, too. See docs/reference/api.md.

It turns a test's arguments into one run or a search, and returns the result. Read `run.py` first.

run          the function, from its arguments to a result
options      its arguments, as a plan's settings and a `Definition`
result       `Result`
caller       the test or program that calls it: where its runs are kept, and how they are repeated
request      the arguments that concern a search, as budgets
search       the phases of a test's search, and its result
examiner     shrinks and records its failures
collision    the finding that programs collide at their start
search_page  the one page for all of its findings
memory       what it leaves for the next command
handover     gives `harness replay` and `harness shrink` the objects of a test
plugin/      the fixtures of `pytest --chaos`
"""
