"""SeaweedFS: an object store, here as one node with its master, volume server, filer and S3 gateway."""

import json
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path
from secrets import choice

from stormcellar.install_command import from_conda_forge
from stormcellar.systems import Example, Node, Refused, fault
from stormcellar.systems.s3 import S3

WARM_UP_S = 20
MASTER = 9333
PARTS = ("master", "volume", "filer", "s3")
GRPC_PORTS = range(20_000, 32_000)


class Seaweedfs(S3):
    port, programs = 8333, ("weed",)
    how_to_install = from_conda_forge("seaweedfs")
    run = {**S3.run, "cluster": "netns", "nodes": 1, "faults": "pause"}
    survives = {"power": False}  # it only syncs the files whose upload asks for that
    examples = {
        "conditions": Example(
            invalid={"set": "conditional=false"},
            valid={"set": "conditional=true"},
            run={"faults": "none", "time-limit": 10, "rate": 100},
            about="Two clients read an object, and both write it back with their own change, so one change "
            "is lost. With If-Match, the second write fails instead.",
        )
    }

    @cached_property
    def _grpc_ports(self) -> dict[str, int]:
        """The parts of SeaweedFS 4.18 reach each other through sockets in /tmp, which are named after these
        ports. With the usual ones, a node would talk to another run's node, or to your own server."""
        ports = {}
        for number, part in enumerate(PARTS):
            taken = {path.stem.rpartition("-")[2] for path in Path("/tmp").glob(f"seaweedfs-{part}-grpc-*")}
            ports[part] = choice(
                [port for port in GRPC_PORTS[number :: len(PARTS)] if str(port) not in taken]
            )
        return ports

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if len(nodes) > 1:
            raise ValueError("this description is for one node, so pass --nodes 1")
        keys = {"accessKey": self.access_key, "secretKey": self.secret}
        user = {"name": "test", "credentials": [keys], "actions": ["Admin", "Read", "Write", "List"]}
        return {"s3.json": json.dumps({"identities": [user]})}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        host = node.listen or node.host
        places = [
            f"-dir={node.data}",
            f"-ip={host}",
            f"-ip.bind={host}",
            f"-filer.localSocket={node.home}/f.sock",
        ]
        places += [f"-{part}.port.grpc={port}" for part, port in self._grpc_ports.items()]
        sizes = [
            "-master.peers=none",
            "-master.volumeSizeLimitMB=16",
            "-volume.max=30",
            "-volume.preStopSeconds=0",
        ]
        gateway = [
            f"-s3.port={node.port}",
            f"-s3.config={node.home}/s3.json",
            f"-s3.localSocket={node.home}/s.sock",
        ]
        return {"weed": ["weed", "server", *places, *sizes, "-s3", "-s3.port.iceberg=0", *gateway]}

    def once(self, nodes: Sequence[Node]) -> None:
        """Most writes hang for the first 15 seconds of a new master, and nothing tells when that is over."""
        time.sleep(WARM_UP_S)
        super().once(nodes)

    @fault
    def vacuum(self, node: Node) -> str:
        """Rewrites the volumes without their overwritten objects. That may continue in the background."""
        with closing(HTTPConnection(node.host, node.port_for(MASTER), timeout=2)) as connection:
            connection.request("GET", "/vol/vacuum?garbageThreshold=0.0001")
            try:
                status = connection.getresponse().status
            except TimeoutError:
                return "the master has got the request, and has not finished yet"
        if status != 200:
            raise Refused(f"the master has responded with the status {status}")
        return "the master has vacuumed the volumes that had garbage"
