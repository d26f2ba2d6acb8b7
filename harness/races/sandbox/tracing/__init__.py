"""The sandbox for a machine that allows no namespaces. It needs no rights, no compiler and no package.

    python -m stormcellar.harness.races.sandbox.tracing EMPTY_FOLDER COMMAND...

The command sees the same world as in `../namespaces.py`. Here, the kernel stops it at each system call that
names a file, an address or a process, and a tracer changes the name or refuses the call, as a debugger could.

Read `tracer.py` first.

tracer         starts the command, and follows all of its processes
system_calls   the calls that are stopped, and what is done about each
overlay        the private copies of files
loopback       the private ports
processes      which processes may get a signal
tracee         the registers and the memory of a stopped thread
restrictions   what the kernel enforces by itself: the filter of seccomp, and Landlock
kernel         the calls of the kernel that Python lacks

It needs Linux 4.8 on x86-64 or Arm64, and has only been tested on x86-64. Within it, `sudo`, debuggers,
32-bit programs and POSIX message queues do not work, and neither does an exclusive `flock` on a file of
the user's that is only open for reading. Each stop costs time, so Linux namespaces remain the first
choice.

The alternatives protect less. Landlock can only refuse, so an upload would fail, and it cannot tell a
test's mock server from the developer's database. The simulator's library needs a compiler, and misses
programs that call the kernel directly. The notifications of seccomp cannot change a call's arguments. From
Linux 5.19 on, Landlock backs up the tracer, so a path that the tracer misreads is refused instead of
written.
"""
