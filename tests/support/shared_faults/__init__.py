"""Random runs of real nodes, in which the same fault of their files hits one of them, two, or all.

Between the faults, nodes restart and join, backups are restored, and another cluster takes the place of a
node. A run may end with a cluster that refuses to serve, but never with one that calls an acknowledged key
absent. `run.py` has the steps and their expectations, `faults.py` the faults, and `lab.py` the processes.
"""

import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

FAILING_READS = """
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread(int file, void *to, size_t count, off_t at) {
    const char *flag = getenv("READS_FAIL_WHILE");
    if (flag && access(flag, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, file, to, count, at);
}

ssize_t pread64(int file, void *to, size_t count, off_t at) { return pread(file, to, count, at); }
"""
"""Reads of tables fail while the file in that variable exists."""


def failing_reads(folder):
    """Returns the library for LD_PRELOAD."""
    library = Path(folder, "failing_reads.so")
    compiler = ["cc", "-shared", "-fPIC", "-o", library, "-x", "c", "-"]
    subprocess.run(compiler, input=FAILING_READS.encode(), check=True)
    return library


def play(seed):
    """The violation and the events of the run, or nothing. It has a process of its own, which forks the
    nodes, because starting Python for each would take most of the time."""
    with TemporaryDirectory(prefix="stormcellar-shared-faults-") as folder:
        path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(Path(__file__).parents[3])]))
        environment = os.environ | {"LD_PRELOAD": str(failing_reads(folder)), "PYTHONPATH": path}
        words = [sys.executable, "-P", "-m", f"{__name__}.run", str(seed), folder]
        return subprocess.check_output(words, env=environment, text=True).splitlines()
