"""Failed reads and lost pages on a real node."""

import sys
from contextlib import ExitStack

import pytest

from stormcellar.harness.cluster.local.single_node import SingleNode
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.single_node.checks import Checks
from stormcellar.harness.servers.model.crash_points import failpoints_at
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from tests.support.ledger import LEDGER, NOTES, Ledger, Notes

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

SERVER = """
import _socket, os, sys
data, host, port, ignored = sys.argv[1:]

def attempt(name, call, *arguments):
    try:
        return call(*arguments)
    except OSError:
        if name != ignored:
            sys.exit("the disk has failed")

log = attempt("open", os.open, f"{data}/log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
log = log or os.open(f"{data}/log", os.O_RDWR | os.O_TRUNC)
held = (attempt("read", os.read, log, 1 << 20) or b"").decode().replace("\\0", "").splitlines()
door = _socket.socket()
door.setsockopt(_socket.SOL_SOCKET, _socket.SO_REUSEADDR, 1)
door.bind((host, int(port)))
door.listen(64)
while True:
    peer = door._accept()[0]
    line = os.read(peer, 1000).decode()
    if " " in line:
        os.write(log, f"{line}\\n".encode())
        attempt("sync", os.fsync, log)
        os.fsync(log)
        held.append(line)
    found = [each.partition(" ")[2] for each in held if each.startswith(f"{line} ")]
    os.write(peer, f"{found}\\n".replace("'", '"').encode())
    os.close(peer)
"""
FAILPOINTS = {
    "open": Failpoint("recovery", "io-error", "open.log"),
    "read": Failpoint("recovery", "io-error", "read.log"),
    "sync": Failpoint("work", "io-error", "sync.log"),
}


@pytest.fixture
def checks_of(tmp_path):
    async def checks_of(ignored, system=LEDGER, **survives):
        def commands(node, nodes):
            return {
                "server": [sys.executable, "-ISc", SERVER, node.data, node.listen, str(node.port), ignored]
            }

        database = Ledger() if system == LEDGER else Notes()
        database.commands, database.survives = commands, survives
        plan = plan_of(space_of({"system": system, "cluster": "local", "seed": 1}), 0)
        checks = Checks(SingleNode(database, "n1", str(tmp_path), stack), plan, Masking(), ())
        assert (await checks.set_up(60)).outcome == "passed"
        return checks

    with ExitStack() as stack:
        yield checks_of


@pytest.mark.parametrize(
    ("call", "system"), [("open", LEDGER), ("read", LEDGER), ("sync", LEDGER), ("sync", NOTES)]
)
async def test_ignored_error_loses_data(checks_of, call, system):
    result = await (await checks_of(call, system)).check((FAILPOINTS[call],))
    assert result.violations[0].kinds[0].startswith("lost")


async def test_careful_twin_passes(checks_of):
    checks = await checks_of("")
    plain = await checks.check((Failpoint("recovery", CRASH),))
    offered = failpoints_at("recovery", plain.pairs["recovery"], ["io-error"], seed=1)
    assert offered == [FAILPOINTS["open"], FAILPOINTS["read"]]
    for failpoint in FAILPOINTS.values():
        assert (await checks.check((failpoint,))).outcome == "passed"


async def test_lost_pages_need_a_promise(checks_of):
    checks = await checks_of("sync", power=False)
    assert (await checks.check((FAILPOINTS["sync"],))).outcome == "passed"
