"""Libraries for locks, rate limits and sessions work unchanged."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.store.resp import frozen_node
from tests.support.requirements import NPM_FOLDER
from tests.support.resp import PATIENCE_S, redis_nodes

PROGRAMS = """redis_py_lock pottery_redlock limits_fixed_window django_ratelimit django_sessions
django_redis_with_sentinels flask_session powertools_idempotency"""

NPM_PROGRAMS = "connectRedis redlock semaphoreMutex rateLimiterFlexible rateLimitRedis"


def test_nightly_job_finds_the_examples():
    texts = [words[-1] for words in frozen_node.programs().values()]
    for text, sign in zip(texts, ("master_for(", "new Redis(", "CACHES"), strict=True):
        assert sign in text


def environment_for(nodes):
    addresses = [f"127.0.0.1:{node.ready['redis_port']}" for node in nodes]
    return os.environ | {"REDIS_URL": f"redis://{addresses[0]}/0", "REDIS_SENTINELS": ",".join(addresses)}


@pytest.mark.real
@pytest.mark.parametrize("program", PROGRAMS.split())
def test_library_works(store, nodes, program):
    environment = environment_for(nodes)
    environment["REDIS_URL"] += f"?socket_timeout={PATIENCE_S}"
    words = [sys.executable, "-P", Path(__file__).with_name("library_programs.py"), program]
    subprocess.run(words, env=environment, check=True)


@pytest.mark.real
@pytest.mark.needs("npm-packages")
@pytest.mark.parametrize("program", NPM_PROGRAMS.split())
def test_npm_library_works(store, nodes, program):
    words = ["node", NPM_FOLDER / "programs.js", program]
    done = subprocess.run(words, env=environment_for(nodes), stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout == "done\n"


@pytest.mark.real
@pytest.mark.needs("npm-packages")
def test_ioredis_survives_its_node(tmp_path):
    words = ["node", NPM_FOLDER / "programs.js", "ioredisWithSentinels"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        redis_nodes(tmp_path, 3) as nodes,
        subprocess.Popen(words, env=environment_for(nodes), **pipes) as program,
    ):
        assert int(program.stdout.readline()) == nodes[0].ready["redis_port"]
        nodes[0].end(signal.SIGKILL)
        assert program.communicate("killed\n")[0] == "done\n"
