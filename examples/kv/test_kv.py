import json
import sys
from urllib.request import Request, urlopen

from stormcellar import Service


def read(node, key):
    with urlopen(f"{node.url}/{key}", timeout=1) as answer:
        return json.load(answer)


def write(node, key, value):
    body = json.dumps(value).encode()
    urlopen(Request(f"{node.url}/{key}", body, method="PUT"), timeout=1).close()


def test_acknowledged_writes_survive(chaos_run):
    service = Service([sys.executable, "kv.py", "{port}", "{data}/log"], nodes=1)
    chaos_run(
        service,
        {"read": read, "write": write},
        model="register",
        faults=["kill"],
        time_limit=5,
    )
