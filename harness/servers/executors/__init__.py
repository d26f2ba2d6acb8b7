"""The two ways to play a case. Read `dispatch.py` first.

dispatch      chooses the executor of a case
assignment    what an executor gets besides its case
shrinking     makes a failed case smaller
cluster/      any number of nodes, with concurrent clients and all faults
single_node/  one node whose files are restored, which takes a fraction of a second for each start
isolated      calls a function in a process of its own, with a deadline
fleet         gives each job to a worker of Dask
builds        refuses a worker that has another build of the server
remote        takes the job's files there and back

Both executors have their failed namespaces sorted by the same parts:

triage         collects those of a job's rounds
unshrunk       takes those of the sweep, and of findings whose shrinking is not finished
investigation  gives the experiments their time, and records what they discover
crashes        the crashes that they meet
acceptances    what the texts of `--accept` have accepted
laboratory     plays the experiments
proofs         the further results of a job, and their folders
"""
