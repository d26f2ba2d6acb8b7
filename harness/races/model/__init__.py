"""The values that cross between the processes of a search. Read `operations.py` first.

From the tests to the search:

options, endpoints  what the user has asked for
revisions           the commit from which a change starts
lending             how a project's Python and Stormcellar's find each other
operations          the requests, calls and writes of the tests
hazards             what each write relies on, and what guards it
originals           the tests' own databases
summary             the handover, and the summary that comes back

Between the search and a batch:

pairs            two operations that may overlap
turns, limits    the scheduler's orders, and its constants
records          what the tests have shown at the base of a change
database_choice  the kind of database on which they are searched
results          a batch's assignment, and what it has found

Between a batch and the project's Python:

reruns            the order to run some tests again
messages, clocks  the captures of their requests, and the protocol of a replay

For all of them:

statement   a statement as our hooks see it
code        digests of the project's functions
own_files   which files are the project's
pickles     the form in which these values travel
"""
