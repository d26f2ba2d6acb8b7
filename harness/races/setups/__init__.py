"""Finds rows on which both requests of a pair work, and plays them there. It runs in a batch's process.

Read `setups.py` first.

setups             observes each request by itself, and sends one to the rows of the other
moves              gives that request the other one's ids
derived            adds the setups that no test has: at a limit, with a mirror image, and with another actor
common_rows        adds those in which an update meets a change that it leaves `undone`
lost_writes        tells whether a replay does all the work of its original
schedules          plays each serial order and each try, and `played` holds what a try has shown
replays            sends the requests to their workers, and carries their statements through the gate
several_databases  treats the databases of an application as one
side_effects       the mails, caches and calls that replays leave behind
"""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
