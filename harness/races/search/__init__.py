"""The process of the search, which runs in Stormcellar's own Python. Read `search.py` first.

process        receives the suite from the tests' process, and answers with the summary
search         starts the loop for the pairs with tries left, and keeps the findings
change_check   tries what a change has touched, and drops the old findings, for `--races-since`
base_runs      runs tests and repeats tries at the base of that change
renamed        keeps a race accepted whose function has only been renamed or moved
assignments    gives each batch its turns, with what the earlier ones have shown
phase          gives the loop its jobs, and ends it when the time is up
batch_process  starts a batch in its sandbox, and talks to it
abandoned      what becomes of a pair whose step takes too long
memory         keeps the results for the next command
kept_database  keeps the migrated database for the next batch and the next command
"""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
