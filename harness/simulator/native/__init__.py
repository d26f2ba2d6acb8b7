"""Real servers, such as PostgreSQL and Redis, as simulated processes. See docs/design/applications.md.

`library/` is preloaded into the server, and the modules of this package are its counterpart in the harness.
Read `server.py` first, and then `threads.py`.

A server cannot be simulated if it is static, setuid, for 32 bits or written in Go, if it waits in a busy
loop, or if it uses UDP, `timerfd_create`, `timer_create` or `posix_spawn`. All its peers appear to come
from `127.0.0.1`, and a reset looks to it like a closed connection. A full disk does not stop writes
through C's `stdio`. Figures about its own memory and processor time are real, so a service that acts on
them may not repeat. Process ids are simulated, because Redis seeds its randomness with them, and
PostgreSQL signals whatever id it finds in an old lock file.
"""
