"""The two ways to play a case. Read `assignment.py` first.

assignment    what an executor gets besides its case
cluster/      any number of nodes, with concurrent clients and all faults
single_node/  one node whose files are restored, which takes a fraction of a second for each start
isolated      calls a function in a process of its own, with a deadline
fleet         gives each job to a worker of Dask
builds        refuses a worker that has another build of the server
remote        takes the job's files there and back
acceptances   what the texts of `--accept` have accepted
proofs        the further results of a job, and their folders
"""
