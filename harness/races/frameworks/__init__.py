"""What we know of other libraries, and the hooks on them. These run in the tests' process and its forks.

Read `hook.py` first.

hook, orm_hooks, redis_hook   see the statements, the ORM's changes and locks, and the commands to Redis
row_hooks, task_hooks         see the columns that the code reads and assigns, and the arguments of its tasks
tables                        asks the ORM for the table of each model
clients, calls, views         see the requests of test clients, and name their routes
effect_hooks, queue_hooks, mock_calls, posts   see the mocks that a replay calls, and the tasks that it queues
assignments, frames           find the line behind a statement or a call
hook_faults                   keeps the errors of all these hooks out of the tests
for_django, for_sqlalchemy, for_redis, for_huey   lead each library to the private servers
schemas, migrations           give each private database its copy, also in the place of Django's migrations
versions                      refuses the ORMs that are too old
"""
