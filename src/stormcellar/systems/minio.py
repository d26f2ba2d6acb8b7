"""MinIO: an object store that spreads each object over all nodes with an erasure code.

It leaves out pools and tiers, and on older releases the parts of an upload above number 1000.
"""

import json
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Any

from stormcellar.systems import Example, Namespace, Node, Refused, fault
from stormcellar.systems.clients.direct import urlopen
from stormcellar.systems.clients.minio_admin import Admin
from stormcellar.systems.clients.s3_buckets import Bucket
from stormcellar.systems.commands.s3 import minio_script
from stormcellar.systems.s3 import BUCKET, S3, S3Client
from stormcellar.systems.shell import s3 as s3_shell

REMOVALS = ("DeleteBucketTagging", "DeleteBucketPolicy", "DeleteBucketLifecycle", "DeleteBucketEncryption")


class MinioClient(S3Client):
    script = minio_script

    def execute(self, space: Namespace, command: str) -> None:
        if not command.startswith("ADMIN "):
            return super().execute(space, command)
        _, method, target, *body = command.replace("B0", space).split(maxsplit=3)
        _admin(self.database, self.node).request(method, target, "".join(body).encode())
        return None

    def dump(self, space: Namespace) -> dict[str, Any]:
        dump = super().dump(space)
        if dump:
            quota = _admin(self.database, self.node).request("GET", f"get-bucket-quota?bucket={space}")
            dump["bucket"]["quota"] = json.loads(quota)
        return dump


class Minio(S3):
    client = MinioClient
    has_failover = False
    peer_ports, programs = (9000,), ("minio",)
    conda_package = "minio-server"
    run = {**S3.run, "cluster": "netns", "nodes": 4, "faults": "partition", "fault-interval": 5}
    survives = {"files:flip": True}  # it rebuilds an object whose checksum is wrong
    checked_files = {f"*{BUCKET}/*/part.*": "", f"*{BUCKET}/*/xl.meta": ""}
    search_nodes = (1, 4, 4)
    search_settings = {
        "drives": (1, 1, 2),
        "inline_kib": (0, 1),
        "compression": (False, True),
        "encryption": (False, True),
    }
    server_settings = tuple(search_settings)
    drives, inline_kib, compression, encryption = 1, 0, False, False
    examples = {
        "partition": Example(
            invalid={"faults": "partition"},
            valid={"faults": "none"},
            run={"time-limit": 40},
            about="In the release of 2025-01-20, an overwrite that a partition interrupts can make the "
            "object vanish, although earlier versions were acknowledged. Without faults nothing is lost.",
        )
    }

    def __init__(
        self,
        conditional: bool = True,
        user: str = "",
        port: int = 0,
        drives: int = 1,
        inline_kib: int = 0,
        compression: bool = False,
        encryption: bool = False,
    ) -> None:
        """Each node has this number of `drives`. A shard of up to `inline_kib` is kept inside its metadata,
        where 0 stands for MinIO's default. With `encryption`, the server has a key for the objects and
        buckets that ask for it. With `compression`, it compresses objects."""
        super().__init__(conditional, user, port)
        self.drives, self.inline_kib = drives, inline_kib
        self.compression, self.encryption = compression, encryption

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        files = {"user": self.access_key, "password": self.secret}
        if self.encryption:
            files["key"] = f"test:{b64encode(sha256(self.secret.encode()).digest()).decode()}"
        return files

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """`MINIO_CI_CD` lets it keep its data on the root file system. The paths are relative, because MinIO
        demands the same values on all nodes."""
        login = {
            "MINIO_ROOT_USER_FILE": "./user",
            "MINIO_ROOT_PASSWORD_FILE": "./password",
        }
        storage = {}
        if self.inline_kib:
            storage["MINIO_STORAGE_CLASS_INLINE_BLOCK"] = f"{self.inline_kib}KiB"
        if self.compression:
            storage |= {"MINIO_COMPRESSION_ENABLE": "on", "MINIO_COMPRESSION_MIME_TYPES": "*"}
        if self.encryption:
            storage["MINIO_KMS_SECRET_KEY_FILE"] = "./key"
        return {
            **login,
            **storage,
            "MINIO_CI_CD": "on",
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "HOME": node.home,
        }

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        """Several nodes cannot run on `local`, because MinIO rejects loopback addresses for its peers."""
        drives = [f"{each.url}{each.data}" for each in nodes] if len(nodes) > 1 else [node.data]
        if self.drives > 1:
            drives = [f"{folder}/drive{number}" for number in range(self.drives) for folder in drives]
        return {"minio": ["minio", "server", "--address", node.bind(self.port), *drives]}

    def healthy(self, node: Node) -> bool:
        with urlopen(f"{node.url}/minio/health/cluster", timeout=2):
            return super().healthy(node)

    @fault(at_rest=True)
    def export_and_import(self, node: Node, namespaces: Sequence[Namespace]) -> str:
        """Does what `mc admin cluster bucket export` and `import` do, and removes the tags, policy, lifecycle
        and encryption of each bucket in between."""
        admin, count = _admin(self, node), 0
        for space in namespaces:
            bucket = Bucket(self.connect(node), space)
            try:
                bucket.request("HeadBucket")
                backup = admin.request("GET", f"export-bucket-metadata?bucket={space}")
            except Refused:
                continue
            for action in REMOVALS:
                with suppress(Refused):
                    bucket.request(action)
            admin.request("PUT", f"import-bucket-metadata?bucket={space}", backup)
            count += 1
        return f"the configurations of {count} buckets were exported, removed and imported"

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        own = s3_shell.of_minio(REMOVALS, method, arguments, node)
        return own or super()._in_shell(method, arguments, node, nodes)


def _admin(database: S3, node: Node) -> Admin:
    return Admin(node, database.access_key, database.secret)
