"""Runs the manual's examples for Sentinel against three real nodes, and freezes the node that they use.

Each example must write again within the limit. That depends on the machine's load, so it is a step of
`make nightly-locks`, and no test: `python -m tests.store.resp.frozen_node --limit 15`.
"""

import argparse
import os
import re
import secrets
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from stormcellar.store.net.secret import Secret
from tests.support.nodes import ROOT, real_nodes
from tests.support.requirements import NPM_FOLDER
from tests.support.resp import ANY_PORT, PATIENCE_S

# Each program prints its node's port after a write, and does so again after a line on its input.
PYTHON_WRITER = """
import contextlib, redis
def write_until_it_works():
    while True:
        with contextlib.suppress(redis.RedisError, *own_errors):
            write()
            return print(client.connection_pool.master_address[1], flush=True)
write_until_it_works()
input()
write_until_it_works()
"""
OF_REDIS_PY = """
write, own_errors = lambda: client.set("k", "v"), ()
"""
OF_DJANGO = """
from django.conf import settings
settings.configure(**{name: value for name, value in globals().items() if name.isupper()})
from django.core.cache import cache
from django_redis import get_redis_connection
from django_redis.exceptions import ConnectionInterrupted
client = get_redis_connection()
write, own_errors = lambda: cache.set("k", "v"), (ConnectionInterrupted,)
"""
JS_WRITER = """
client.on("error", () => {});
const printPort = () => console.log(String(client.stream.remotePort));
const writeUntilItWorks = () => client.set("k", "v").then(printPort, writeUntilItWorks);
writeUntilItWorks();
process.stdin.once("data", writeUntilItWorks);
"""


def programs() -> dict[str, list[str]]:
    """The command line for each example, whose text is taken from the page."""
    page = (ROOT / "docs/store/redis.md").read_text()
    redis_py, ioredis, django = re.findall(r"^```(?:python|js)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    shared = redis_py[: redis_py.index("sentinels = ")]
    return {
        "redis-py": [sys.executable, "-c", "import os, redis\n" + redis_py + OF_REDIS_PY + PYTHON_WRITER],
        "ioredis": ["node", "-e", 'const Redis = require("ioredis");\n' + ioredis + JS_WRITER],
        "Django": [sys.executable, "-c", "import os\n" + shared + django + OF_DJANGO + PYTHON_WRITER],
    }


def outage_s(words: list[str], folder: Path) -> float | None:
    """How long the program could not write. None if it has not recovered."""
    secret = secrets.token_hex(32)
    (folder / "secret").write_text(secret)
    (folder / "secret").chmod(0o600)
    with real_nodes(folder, 3, redis=ANY_PORT, secret_file=Path("secret")) as nodes:
        by_port = {node.ready["redis_port"]: node for node in nodes}
        environment = os.environ | {
            "REDIS_SENTINELS": ",".join(f"127.0.0.1:{port}" for port in by_port),
            "REDIS_PASSWORD": Secret(secret.encode()).token,
        }
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        with subprocess.Popen(words, cwd=NPM_FOLDER, env=environment, **pipes) as program:
            try:
                if (used := next_port(program)) is None:
                    raise SystemExit("the example cannot write even without a fault")
                frozen = by_port[used].process
                frozen.send_signal(signal.SIGSTOP)
                os.waitpid(frozen.pid, os.WUNTRACED)
                began = time.monotonic()
                program.stdin.write(b"frozen\n")
                return None if next_port(program) is None else time.monotonic() - began
            finally:
                program.kill()


def next_port(program: subprocess.Popen) -> int | None:
    has_output = select.select([program.stdout], [], [], PATIENCE_S)[0]
    line = program.stdout.readline() if has_output else b""
    return int(line) if line else None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--limit", type=float, required=True, metavar="SECONDS")
    limit_s, late = parser.parse_args().limit, []
    for name, words in programs().items():
        with TemporaryDirectory() as folder:
            seconds = outage_s(words, Path(folder))
        print(name, "did not continue" if seconds is None else f"continued after {seconds:.1f} s", flush=True)
        if seconds is None or seconds > limit_s:
            late.append(name)
    if late:
        raise SystemExit(f"{' and '.join(late)} did not leave the frozen node within {limit_s:g} s")


if __name__ == "__main__":
    main()
