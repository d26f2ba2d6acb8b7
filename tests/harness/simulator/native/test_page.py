"""The page that the harness shares with a server has the same layout in C and in Python."""

import ctypes
import re
import subprocess

import pytest

from stormcellar.harness.cluster.c_libraries import SERVER_LIBRARY
from stormcellar.harness.simulator.native import page

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]

HEADER = SERVER_LIBRARY / "shared.h"
SEMAPHORES = {"harness", "turn"}
"""Python only reserves room for these, as the union around them does in C."""


def in_python():
    """What Python believes, by the C expression that should have the same value."""
    values = {request.name: request.value for request in page.ThreadRequest}
    for name in ("NEVER", "FIRST_TICKET", "FILES", "THREADS_MAX", "PIDS_MAX", "PATH_MAX"):
        values[name] = getattr(page, name)
    for struct, structure in (("struct page", page.Page), ("struct thread", page.Thread)):
        values[f"sizeof({struct})"] = ctypes.sizeof(structure)
        for name, _ in structure._fields_:
            field = getattr(structure, name)
            values[f"offsetof({struct}, {name})"] = field.offset
            values[f"sizeof((({struct} *)0)->{'room' if name in SEMAPHORES else name})"] = field.size
    return values


def test_layout_is_the_same(tmp_path):
    expected = in_python()
    prints = "".join(f'printf("%lld\\n", (long long)({expression}));' for expression in expected)
    source = f'#include "{HEADER}"\n#include <stddef.h>\nint main(void) {{ {prints} }}'
    subprocess.run(
        ["cc", "-O1", "-x", "c", "-o", tmp_path / "layout", "-"], input=source, text=True, check=True
    )
    printed = subprocess.check_output([tmp_path / "layout"]).split()
    assert dict(zip(expected, map(int, printed), strict=True)) == expected


def test_python_knows_every_request():
    [names] = re.findall(r"enum request \{(.*?)\}", HEADER.read_text(), re.DOTALL)
    assert re.findall(r"\w+", names) == [request.name for request in page.ThreadRequest]
