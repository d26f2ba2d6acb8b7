"""MinIO: an object store that spreads each object over all nodes with an erasure code."""

from collections.abc import Mapping, Sequence
from urllib.request import urlopen

from stormcellar.install_command import from_conda_forge
from stormcellar.systems import Example, Node
from stormcellar.systems.s3 import BUCKET, S3


class Minio(S3):
    peer_ports, programs = (9000,), ("minio",)
    how_to_install = from_conda_forge("minio-server")
    run = {**S3.run, "cluster": "netns", "nodes": 4, "faults": "partition", "fault-interval": 5}
    survives = {"files:flip": True}  # it rebuilds an object whose checksum is wrong
    checked_files = {f"{BUCKET}/*/part.*": "", f"{BUCKET}/*/xl.meta": ""}
    examples = {
        "partition": Example(
            invalid={"faults": "partition"},
            valid={"faults": "none"},
            run={"time-limit": 40},
            about="In the release of 2025-01-20, an overwrite that a partition interrupts can make the "
            "object vanish, although earlier versions were acknowledged. Without faults nothing is lost.",
        )
    }

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"user": self.access_key, "password": self.secret}

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """`MINIO_CI_CD` lets it keep its data on the root file system. The paths are relative, because MinIO
        demands the same values on all nodes."""
        login = {
            "MINIO_ROOT_USER_FILE": "./user",
            "MINIO_ROOT_PASSWORD_FILE": "./password",
        }
        return {
            **login,
            "MINIO_CI_CD": "on",
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "HOME": node.home,
        }

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        """Several nodes cannot run on `local`, because MinIO rejects loopback addresses for its peers."""
        drives = [f"{each.url}{each.data}" for each in nodes] if len(nodes) > 1 else [node.data]
        return {"minio": ["minio", "server", "--address", node.bind(self.port), *drives]}

    def healthy(self, node: Node) -> bool:
        with urlopen(f"{node.url}/minio/health/cluster", timeout=2):
            return super().healthy(node)
