"""A Dask cluster whose machines are namespaces. Each has its own network, and its own files in one folder."""

import os
import subprocess
import sys
from contextlib import ExitStack

from tests.support.command import environment

HOME = "10.77.0.1"
SCHEDULER = f"tcp://{HOME}:8786"
DASK = (sys.executable, "-m", "dask")


class DaskMachines(ExitStack):
    """The machine `home` has the scheduler. The workers cannot see what it has in the `private` folder, and
    have their names in the variable DASK_MACHINE."""

    def __init__(self, private):
        super().__init__()
        self._private, self._holders = private, {}

    def start_scheduler(self):
        self._add("home")
        self._sh("home", f"ip link add lan type bridge; ip addr add {HOME}/24 dev lan; ip link set lan up")
        self.start("home", *DASK, "scheduler", "--host", HOME, "--no-dashboard")

    def start_worker(self, name):
        holder, address = self._add(name), f"10.77.0.{len(self._holders)}"
        self._sh("home", f"ip link add name {name} up master lan type veth peer name eth0 netns {holder}")
        self._sh(name, f"ip addr add {address}/24 dev eth0; ip link set eth0 up")
        self._sh(name, f"mount -t tmpfs none {self._private}")
        options = ("--host", address, "--nthreads", "1", "--no-nanny", "--no-dashboard")
        return self.start(name, *DASK, "worker", SCHEDULER, *options)

    def start(self, machine, *words, **options):
        enter = ("nsenter", "-t", str(self._holders[machine]), "-n", "-m", "env", "-C", self._private)
        env = environment(DASK_MACHINE=machine, PYTHONPATH="", PATH=f"{os.environ['PATH']}:/usr/sbin")
        return self._process([*enter, *words], env=env, **options)

    def _add(self, machine):
        holder = self._process(
            ["unshare", "-n", "-m", "sh", "-c", "echo; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert holder.stdout.readline()
        self._holders[machine] = holder.pid
        self._sh(machine, "ip link set lo up")
        return holder.pid

    def _sh(self, machine, script):
        assert self.start(machine, "sh", "-ec", script).wait() == 0

    def _process(self, words, **options):
        process = self.enter_context(subprocess.Popen(words, text=True, **options))
        self.callback(process.kill)
        return process
