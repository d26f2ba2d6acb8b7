"""Executes the commands of `commands/s3.py`."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError
from botocore.parsers import ResponseParserError

from stormcellar.systems import Refused

INTERNAL_ERROR, NOT_IMPLEMENTED = 500, 501
PARTS_MAX = 1000
ESSENTIAL_READS = ("GetObject", "ListObjectsV2")
OF_EXISTING_OBJECTS = ("ObjectTagging", "ObjectAcl", "ObjectRetention", "ObjectLegalHold", "ObjectAttributes")


class S3Refusal(Refused):
    """A response after which the request can have no further effect."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


@contextmanager
def _refusals(action: str) -> Iterator[None]:
    """A server that does not know a request may take it for another one, such as `GetObjectTagging` for
    `GetObject`. Its response then cannot be parsed, which boto3 often reports as the status 500. That
    status is only a refusal of a read, and only of one that a server may lack."""
    is_optional_read = action.startswith(("Get", "Head", "List")) and action not in ESSENTIAL_READS
    try:
        yield
    except ResponseParserError:
        raise S3Refusal("NotImplemented", "the response is not the XML of this request") from None
    except ClientError as error:
        status, said = error.response["ResponseMetadata"]["HTTPStatusCode"], error.response.get("Error", {})
        is_lacking = status == NOT_IMPLEMENTED or (status == INTERNAL_ERROR and is_optional_read)
        if status >= INTERNAL_ERROR and not is_lacking:
            raise
        raise S3Refusal(str(said.get("Code") or status), str(said.get("Message"))) from None


class Bucket:
    def __init__(self, s3: Any, name: str) -> None:
        self._s3, self.name = s3, name

    def execute(self, command: str) -> None:
        action, _, text = command.replace("B0", self.name).partition(" ")
        request = self._expanded(json.loads(text or "{}"))
        if action == "CompleteMultipartUpload":
            request["MultipartUpload"] = {"Parts": self._completed_parts(request, request.pop("Parts", None))}
        self.request(action, **request)

    def require_object(self, command: str) -> None:
        """Raises `S3Refusal` if the command copies, describes or changes an object that does not exist."""
        action, _, text = command.partition(" ")
        request = json.loads(text or "{}")
        if "CopySource" in request or action.endswith(OF_EXISTING_OBJECTS):
            source = self._expanded(request.get("CopySource", request))
            self.request(
                "HeadObject", **{name: source[name] for name in ("Key", "VersionId") if name in source}
            )

    def request(self, action: str, **request: Any) -> dict[str, Any]:
        """The response, with its whole body. Raises `S3Refusal`."""
        with _refusals(action):
            response: dict[str, Any] = getattr(self._s3, xform_name(action))(Bucket=self.name, **request)
        del response["ResponseMetadata"]
        if "Body" in response:
            response["Body"] = response["Body"].read()
        return response

    def parts(self, key: str, upload: str) -> dict[str, Any]:
        """Names S3's own default for the size of a page. Older releases of MinIO take ten times as much, and
        look for a file for each possible part, so that a few listings use up the processors."""
        return self.request("ListParts", Key=key, UploadId=upload, MaxParts=PARTS_MAX)

    def versions(self, key: str) -> list[dict[str, Any]]:
        """The versions and delete markers of a key, the newest first."""
        page = self.request("ListObjectVersions", Prefix=key)
        entries = [*page.get("Versions", ()), *page.get("DeleteMarkers", ())]
        entries.sort(key=lambda entry: (entry.get("IsLatest", False), entry["LastModified"]), reverse=True)
        return [entry for entry in entries if entry["Key"] == key]

    def uploads(self, key: str) -> list[dict[str, Any]]:
        """The unfinished uploads of a key. MinIO only lists them reliably if the prefix is the whole key."""
        try:
            listed = self.request("ListMultipartUploads", Prefix=key).get("Uploads", ())
        except S3Refusal as refusal:
            if refusal.code != "NoSuchUpload":  # some servers report an empty list in this way
                raise
            return []
        return [upload for upload in listed if upload["Key"] == key]

    def _expanded(self, request: Mapping[str, Any]) -> dict[str, Any]:
        return {name: self._value(name, value, request) for name, value in request.items()}

    def _value(self, name: str, value: Any, request: Mapping[str, Any]) -> Any:
        """What boto3 takes for a field of a command."""
        match name, value:
            case "Body", str():
                return _body(value)
            case "Policy", dict():
                return json.dumps(value)
            case "CopySource", dict():
                return {"Bucket": self.name, **self._expanded(value)}
            case "Delete", dict():
                return {**value, "Objects": [self._expanded(each) for each in value["Objects"]]}
            case "VersionId", str() if value.startswith("@"):
                return _chosen(self.versions(request["Key"]), value, name)
            case "UploadId", str() if value.startswith("@"):
                return _chosen(self.uploads(request["Key"]), value, name)
            case "IfMatch" | "IfNoneMatch", "@":
                return self.request("HeadObject", Key=request["Key"]).get("ETag", "")
            case "CopySourceIfMatch", "@":
                return self.request("HeadObject", Key=request["CopySource"]["Key"]).get("ETag", "")
        return value

    def _completed_parts(self, request: Mapping[str, Any], numbers: list[int] | None) -> list[dict[str, Any]]:
        """The parts with these numbers, or else all of them."""
        listed = self.parts(request["Key"], request["UploadId"]).get("Parts", ())
        parts = {
            part["PartNumber"]: {name: part[name] for name in ("ETag", "ChecksumCRC32") if part.get(name)}
            for part in listed
        }
        return [{"PartNumber": number, **parts.get(number, {"ETag": "0"})} for number in numbers or parts]


def _body(text: str) -> bytes:
    """`ab*5` stands for the five bytes `ababa`."""
    unit, _, size = text.encode().partition(b"*")
    return (unit * (int(size) // len(unit) + 1))[: int(size)] if size else unit


def _chosen(entries: list[dict[str, Any]], reference: str, field: str) -> str:
    position = int(reference.removeprefix("@"))
    if position >= len(entries) or not entries[position].get(field):
        raise Refused(f"the key has no {field} {reference}")
    return str(entries[position][field])
