"""SeaweedFS: an object store, here as one node with its master, volume server, filer and S3 gateway.

It leaves out replication, erasure coding, and copying, tagging or locking a missing object, because those
refusals are slow.
"""

import json
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path
from secrets import choice
from tempfile import TemporaryDirectory
from typing import Any, Literal

from stormcellar.systems import Example, Namespace, Node, Refused, fault
from stormcellar.systems.clients.direct import direct_environment
from stormcellar.systems.clients.s3_buckets import Bucket
from stormcellar.systems.commands.s3 import seaweedfs_script
from stormcellar.systems.s3 import S3, S3Client
from stormcellar.systems.shell import s3 as s3_shell

WARM_UP_S = 20
MASTER = 9333
PARTS = ("master", "volume", "filer", "s3")
GRPC_PORTS = range(20_000, 32_000)
VOLUMES_MAX = 10_000
"""Each bucket has volumes of its own."""
SHELL_S = 50


class SeaweedfsClient(S3Client):
    script = seaweedfs_script

    def execute(self, space: Namespace, command: str) -> None:
        """Refuses some requests for a missing object itself, which saves much of a round's time."""
        if command.startswith("MASTER "):
            _ask_master(self.node, command.removeprefix("MASTER ").replace("B0", space))
        else:
            Bucket(self.s3, space).require_object(command)
            super().execute(space, command)


class Seaweedfs(S3):
    client = SeaweedfsClient
    port, programs = 8333, ("weed",)
    conda_package = "seaweedfs"
    run = {**S3.run, "cluster": "netns", "nodes": 1, "faults": "pause"}
    survives = {"power": False}  # it only syncs the files whose upload asks for that
    search_settings = {
        "index": ("memory", "leveldb"),
        "chunk_mib": (0, 1),
        "inline_bytes": (0, 2000),
        "encryption": (False, True),
    }
    server_settings = tuple(search_settings)
    index, chunk_mib, inline_bytes, encryption = "memory", 0, 0, False
    examples = {
        "conditions": Example(
            invalid={"set": "conditional=false"},
            valid={"set": "conditional=true"},
            run={"faults": "none", "time-limit": 10, "rate": 100},
            about="Two clients read an object, and both write it back with their own change, so one change "
            "is lost. With If-Match, the second write fails instead.",
        )
    }

    def __init__(
        self,
        conditional: bool = True,
        user: str = "",
        port: int = 0,
        index: Literal["memory", "leveldb"] = "memory",
        chunk_mib: int = 0,
        inline_bytes: int = 0,
        encryption: bool = False,
    ) -> None:
        """`index` is the place of each volume's index. The filer splits files into chunks of `chunk_mib`,
        where 0 stands for its default, and keeps those below `inline_bytes` in its own store. With
        `encryption`, the volumes only get encrypted chunks."""
        super().__init__(conditional, user, port)
        self.index, self.encryption = index, encryption
        self.chunk_mib, self.inline_bytes = chunk_mib, inline_bytes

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

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """A new bucket gets one volume instead of seven, because the workload `dumps` has hundreds."""
        return {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}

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
            f"-volume.max={VOLUMES_MAX}",
            "-volume.preStopSeconds=0",
            f"-volume.index={self.index}",
            f"-filer.saveToFilerLimit={self.inline_bytes}",
        ]
        if self.chunk_mib:
            sizes.append(f"-filer.maxMB={self.chunk_mib}")
        if self.encryption:
            sizes += ["-filer.encryptVolumeData", "-s3.encryptVolumeData"]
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
        if not _ask_master(node, "/vol/vacuum?garbageThreshold=0.0001"):
            return "the master has got the request, and has not finished yet"
        return "the master has vacuumed the volumes that had garbage"

    @fault(at_rest=True)
    def save_and_load(self, node: Node) -> str:
        """Saves the metadata with `fs.meta.save`, and loads it over the present entries, because deleting
        those would delete their chunks. `weed` must be on your machine."""
        master = f"-master={node.at(MASTER)}.{self._grpc_ports['master']}"
        script = "fs.meta.save -o backup.meta /buckets\nfs.meta.load backup.meta\n"
        with TemporaryDirectory() as folder:
            try:
                shell = subprocess.run(
                    ["weed", "shell", master],
                    input=script,
                    cwd=folder,
                    env=direct_environment(),
                    capture_output=True,
                    text=True,
                    timeout=SHELL_S,
                    check=False,
                )
            except FileNotFoundError:
                raise Refused("weed is not installed on this machine") from None
        if "is loaded" not in shell.stdout:
            raise Refused(f"weed shell has not loaded the backup: {(shell.stdout + shell.stderr)[-200:]}")
        return "the metadata of all buckets were saved with fs.meta.save, and loaded with fs.meta.load"

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        own = s3_shell.of_seaweedfs(node.at(MASTER), method, arguments, node)
        return own or super()._in_shell(method, arguments, node, nodes)


def _ask_master(node: Node, path: str) -> bool:
    """False if the master has got the request, but has not responded in time."""
    with closing(HTTPConnection(node.host, node.port_for(MASTER), timeout=2)) as connection:
        connection.request("GET", path)
        try:
            status = connection.getresponse().status
        except TimeoutError:
            return False
    if status != 200:
        raise Refused(f"the master has responded with the status {status}")
    return True
