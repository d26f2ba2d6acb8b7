"""Libraries for locks, rate limits and sessions work unchanged."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.resp import PATIENCE_S

PROGRAMS = """redis_py_lock pottery_redlock limits_fixed_window django_ratelimit django_sessions
django_redis_with_sentinels flask_session powertools_idempotency"""


@pytest.mark.real
@pytest.mark.parametrize("program", PROGRAMS.split())
def test_library_works(store, nodes, program):
    addresses = [f"127.0.0.1:{node.ready['redis_port']}" for node in nodes]
    variables = {
        "REDIS_URL": f"redis://{addresses[0]}/0?socket_timeout={PATIENCE_S}",
        "REDIS_SENTINELS": ",".join(addresses),
    }
    words = [sys.executable, "-P", Path(__file__).with_name("library_programs.py"), program]
    subprocess.run(words, env=os.environ | variables, check=True)
