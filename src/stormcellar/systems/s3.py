"""Any object store with S3's interface, in containers: each key is an object, changed by conditional writes.

Without a behaviour, the client uses `GetObject` and `PutObject`, with `If-Match` or `If-None-Match` for a
compare-and-swap.

It leaves out expiring objects and locks, keys that are also folders, the tags of a key that ends with a
slash, copies between buckets, users, presigned requests, customers' keys, notifications and the replication
of buckets.
"""

import json
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any
from uuid import uuid4

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError, EndpointConnectionError

from stormcellar.harness.core.interfaces.workload import Garbled
from stormcellar.systems import (
    Behaviour,
    Client,
    LargeValues,
    Namespace,
    Node,
    Refused,
    WrongSetting,
)
from stormcellar.systems.clients.overrides import call_with_new_options
from stormcellar.systems.clients.s3_buckets import Bucket
from stormcellar.systems.clients.s3_dumps import dump_bucket
from stormcellar.systems.commands import s3 as s3_commands
from stormcellar.systems.shell import s3 as s3_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

BUCKET = "stormcellar"
ACCESS_KEY = "stormcellar"
USERS = ("MINIO_ROOT_USER", "AWS_ACCESS_KEY_ID", "ROOT_ACCESS_KEY", "RUSTFS_ACCESS_KEY")
PASSWORDS = ("MINIO_ROOT_PASSWORD", "AWS_SECRET_ACCESS_KEY", "ROOT_SECRET_KEY", "RUSTFS_SECRET_KEY")
"""The variables in which the common images get their keys."""
LOST_RACE = ("PreconditionFailed", "ConditionalRequestConflict")
OPERATION_S, COMMAND_S = 5, 14
"""The timeouts of responses. A bucket whose dumps always time out is a finding, so commands and dumps wait
for almost as long as the harness does."""


class S3Client(Client):
    large_values = LargeValues(size_kib=512)  # MinIO keeps a smaller object inside its metadata
    multipart_uploads = Behaviour(workloads=["register"])
    """A write without a condition is an upload with one part."""
    copied_objects = Behaviour(workloads=["register"])
    """A write without a condition goes to another key first, and is copied from there."""
    ranged_reads = Behaviour()
    """A read asks for the range from the first byte on."""
    listed_reads = Behaviour()
    """The client only reads an object that a listing shows."""
    script = s3_commands.script
    _for_commands: Any = None

    def open(self) -> None:
        self.s3 = self.database.connect(self.node)
        self._for_commands = call_with_new_options(self.database.connect, self.node, timeout_s=COMMAND_S)

    def execute(self, space: Namespace, command: str) -> None:
        self._bucket(space).execute(command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return dump_bucket(self._bucket(space))

    def _bucket(self, space: Namespace) -> Bucket:
        """A subclass with its own `open` only has `s3`."""
        return Bucket(self._for_commands or self.s3, space)

    def read(self, key: str) -> Any:
        return self._get(key)[0]

    def write(self, key: str, value: Any, condition: Mapping[str, str] = {}) -> None:
        """The other requests are only used without a condition, because not every store has one for them."""
        body = self.padded(json.dumps(value))
        try:
            if condition or not (self.multipart_uploads or self.copied_objects):
                self.s3.put_object(Bucket=BUCKET, Key=key, Body=body, **condition)
            elif self.copied_objects:
                self._upload(draft := f"drafts/{uuid4()}", body)
                self.s3.copy_object(Bucket=BUCKET, Key=key, CopySource={"Bucket": BUCKET, "Key": draft})
            else:
                self._upload(key, body)
        except EndpointConnectionError as error:
            raise Refused(str(error)) from None

    def _upload(self, key: str, body: str) -> None:
        if not self.multipart_uploads:
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body)
            return
        upload = {"Bucket": BUCKET, "Key": key}
        upload["UploadId"] = self.s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": self.s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

    def cas(self, key: str, old: Any, new: Any) -> bool:
        """A failed condition proves only that somebody wrote meanwhile, and not which value the object
        had."""
        try:
            value, tag = self._get(key)
        except Garbled:
            raise
        except Exception as error:
            raise Refused(f"the object could not be read: {error}") from None
        if value != old:
            return False
        condition = {"IfMatch": tag} if tag else {"IfNoneMatch": "*"}
        try:
            self.write(key, new, condition if self.database.conditional else {})
        except ClientError as error:
            if _code(error) not in LOST_RACE:
                raise
            raise Refused("conflict: the object has changed since it was read") from None
        return True

    def _get(self, key: str) -> tuple[Any, str]:
        """The object's value and its ETag."""
        if self.listed_reads and not self._is_listed(key):
            return None, ""
        try:
            whole = {"Range": "bytes=0-"} if self.ranged_reads else {}
            found = self.s3.get_object(Bucket=BUCKET, Key=key, **whole)
        except ClientError as error:
            if _code(error) != "NoSuchKey":
                raise
            return None, ""
        return json.loads(self.unpadded(found["Body"].read().decode(errors="replace"))), found["ETag"]

    def _is_listed(self, key: str) -> bool:
        """A key comes before all others that begin with it, but a page may be empty although more follow."""
        request = {"Bucket": BUCKET, "Prefix": key, "MaxKeys": 1}
        while True:
            page = self.s3.list_objects_v2(**request)
            if page.get("Contents") or not page.get("IsTruncated"):
                return any(entry["Key"] == key for entry in page.get("Contents", ()))
            token = page.get("NextContinuationToken")
            if not token or token == request.get("ContinuationToken"):
                raise Refused("the listing is truncated, but has no new continuation token")
            request["ContinuationToken"] = token


class S3(ScriptedDatabase):
    """A subclass with `commands` runs on the other clusters, too, as `minio.py` shows.

    Without `conditional`, objects are overwritten without `If-Match` and `If-None-Match`. `user` and `port`
    replace the access key in the container's environment and the port 9000. The secret key is in that
    environment, or in STORMCELLAR_SECRET."""

    client, port = S3Client, 9000
    every_node_serves = True
    libraries = ("boto3",)
    run = {"workload": "set", "rate": 40, "op-timeout": 5}
    namespaces_per_round = 30
    why_no_replica_dumps = "S3 has no request that reads a single replica"

    def __init__(self, conditional: bool = True, user: str = "", port: int = 0) -> None:
        self.conditional = conditional
        self.access_key, self._is_user_given = user or ACCESS_KEY, bool(user)
        self.port = port or self.port

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        user, password = (next(filter(None, map(environment.get, names)), "") for names in (USERS, PASSWORDS))
        self.access_key = self.access_key if self._is_user_given else user or "minioadmin"
        self.secret = self.secret or password or "minioadmin"

    def connect(self, node: Node, timeout_s: float = OPERATION_S) -> Any:
        return _client(node.url, self.access_key, self.secret, timeout_s)

    def healthy(self, node: Node) -> bool:
        try:
            self.connect(node).list_buckets()
        except ClientError as error:
            if _code(error) in ("InvalidAccessKeyId", "SignatureDoesNotMatch") and not self.programs:
                remedy = "--set user=ACCESS_KEY, and the secret key in STORMCELLAR_SECRET"
                raise WrongSetting(f"{_code(error)}; the login is set by {remedy}") from None
            raise
        return True

    def once(self, nodes: Sequence[Node]) -> None:
        """The bucket must be new, because objects of an earlier run would look like wrong values."""
        self.connect(nodes[0]).create_bucket(Bucket=BUCKET)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return s3_shell.request(self.access_key, BUCKET, method, arguments, node)


@cache
def _client(url: str, access_key: str, secret_key: str, timeout_s: float) -> Any:
    """All threads share a client, because making one is slow. The explicit keys and settings keep boto3 from
    using the user's own account or proxy, and from retrying."""
    config = Config(
        connect_timeout=2,
        read_timeout=timeout_s,
        retries={"total_max_attempts": 1},
        request_checksum_calculation="when_required",
        s3={"addressing_style": "path"},
        defaults_mode="legacy",
        proxies={},
        max_pool_connections=100,
    )
    session = boto3.Session(access_key, secret_key, region_name="us-east-1")
    return session.client("s3", endpoint_url=url, config=config)


def _code(error: Any) -> str:
    return str(error.response.get("Error", {}).get("Code"))
