"""The C code that both libraries share behaves alike in a Python program and in a real server."""

import os
import subprocess

import pytest

from stormcellar.harness.core.world.world import SECOND
from stormcellar.harness.simulator.native.launcher import Launcher
from stormcellar.harness.simulator.programs.host import Program
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]

SOURCE = """
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>
int main(void) { %s; fflush(stdout); return 0; }
"""


@pytest.fixture
def machine(tmp_path):
    with Machine(tmp_path) as machine:
        yield machine


@pytest.fixture(params=["in Python", "as a server"])
def run_c(request, machine):
    """Runs statements in C, and returns what they print."""

    def run(statements):
        built, in_python = machine.folder / "built", request.param == "in Python"
        options = ["-shared", "-fPIC"] if in_python else []
        words = ["cc", "-w", *options, "-x", "c", "-o", built, "-"]
        subprocess.run(words, input=SOURCE % statements, text=True, check=True)
        if in_python:
            return machine.run(f"import ctypes; ctypes.CDLL({str(built)!r}).main()")
        (scratch := machine.folder / "scratch").mkdir()
        places = str(machine.home), machine.folder / "log"
        machine.host.begin(Program("", Launcher(scratch), [str(built)], os.environ, *places))
        machine.world.run_until(SECOND)
        return machine.output()

    return run


def test_full_disk_refuses_growth(machine, run_c):
    machine.host.fill(True)
    output = run_c("""
        int file = open("data", O_RDWR | O_CREAT, 0600);
        struct iovec part = {"12345678", 8};
        pwrite(file, "12345678", 8, 0); /* the disk may still take a part of one write */
        printf("%d ", posix_fallocate(file, 0, 100) == ENOSPC);
        printf("%d ", pwrite(file, "1", 1, 100) < 0 && errno == ENOSPC);
        printf("%d", pwritev2(file, &part, 1, 100, 0) < 0 && errno == ENOSPC)
    """)
    assert output == "1 1 1"


def test_msync_syncs_only_its_file(machine, run_c):
    for name in ("mapped", "other"):
        (machine.home / name).write_text("old")
    machine.host.keep_files()
    run_c("""
        char *mapped = mmap(NULL, 3, PROT_WRITE, MAP_SHARED, open("mapped", O_RDWR), 0);
        pwrite(open("other", O_RDWR), "new", 3, 0);
        mapped[0] = 'n', mapped[1] = 'e', mapped[2] = 'w';
        msync(mapped, 3, MS_SYNC)
    """)
    machine.lose_power()
    assert [(machine.home / name).read_text() for name in ("mapped", "other")] == ["new", "old"]
