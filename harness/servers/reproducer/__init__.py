"""The folder of a finding, which reproduces it on another machine. Read `folder.py` first.

folder           makes it, and keeps it up to date
location         where it is, and the names of its files
description      copies the user's code into it, and finds that for a replay
regression_test  its case as one file
replay           plays it again, and counts the results
reproducer       writes its script and its report, and tries the script
isolation        keeps that trial away from the user's own servers
recipe           all that the script and the report say, read from the run
script           the text of the script, which ends with `runtime.sh`
bug_report       the report for the server's maintainer
expectation      the harm that the script looks for
course           where its trigger is in the run
steps            the steps that lead to it
nodes            how to start the nodes in a shell
requests         the requests in the server's own language
faults           how to cause each fault with ordinary tools
markdown         blocks and steps in which a server's text stays text
"""
