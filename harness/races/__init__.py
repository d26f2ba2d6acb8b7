"""`pytest --races`: a search for races with the requests and the calls that a test suite makes.

Each folder is one stage, and belongs to one process. They follow here in the order of the data.
docs/ARCHITECTURE.md follows one pair of requests through them.
docs/design/applications.md gives the reasons.

In the project's Python, which may have none of our dependencies:

entry/       the plugin of pytest, and the handover to the search
recording/   watches the tests, and in their second run leaves a fork at each request
replay/      those forks, which send their request again and again
frameworks/  what we know of Django, SQLAlchemy and the other libraries, with the hooks on them

In the process of the search:

search/      the loop over the batches, and the memory between commands
guards/      which writes are guarded, which are not, and which of those a change has brought
planning/    which pairs there are, and in which order they are tried
report/      the verdict, the accounting of the writes, and the words for both

In the process of a batch, which runs in a sandbox:

batch/       has some tests run again, and makes the tries of their pairs
setups/      finds rows on which two requests work, and plays them there
diagnosis/   turns what a try has shown into a finding

Shared by these processes:

sandbox/     what keeps a batch away from the user's files and servers
servers/     the private database and Redis
model/       the values that cross between the processes
"""
