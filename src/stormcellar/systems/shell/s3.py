"""Requests for `aws s3api`."""

import json
import re
from collections.abc import Sequence
from shlex import join, quote
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.shell.scripted import compact_json

FUNCTIONS = r"""needs aws jq
unset "${!AWS_@}"
export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null AWS_EC2_METADATA_DISABLED=true
export AWS_DEFAULT_REGION=us-east-1 AWS_MAX_ATTEMPTS=1 AWS_PAGER= AWS_SECRET_ACCESS_KEY='***'
s3() { aws --endpoint-url "$1" --output json s3api "$3" --bucket "$2" "${@:4}"; }  # URL BUCKET ACTION ...
body() { jq -jn --arg unit "$1" --argjson size "$2" '($unit * $size // "")[:$size]' >body; echo body; }
version() {  # URL BUCKET KEY POSITION, from the newest
  s3 "$1" "$2" list-object-versions --prefix "$3" | jq -r --arg key "$3" "[.Versions[]?, .DeleteMarkers[]?
    | select(.Key == \$key)] | sort_by(.IsLatest, .LastModified) | reverse[$4].VersionId // \"missing\""
}
upload() { s3 "$1" "$2" list-multipart-uploads --prefix "$3" | jq -r ".Uploads[$4].UploadId"; }
etag() { s3 "$1" "$2" head-object --key "$3" | jq -r .ETag; }
parts() {  # URL BUCKET KEY UPLOAD NUMBERS
  s3 "$1" "$2" list-parts --key "$3" --upload-id "$4" | jq -c --argjson numbers "$5" '[.Parts[]?
    | {PartNumber, ETag, ChecksumCRC32} | del(.[] | nulls)] as $all
    | {Parts: [($numbers // [$all[].PartNumber])[] as $n
      | ($all[] | select(.PartNumber == $n)) // {PartNumber: $n, ETag: "0"}]}'
}
contents() {  # URL BUCKET
  local key
  s3 "$1" "$2" list-object-versions 2>&1
  s3 "$1" "$2" list-multipart-uploads 2>&1
  s3 "$1" "$2" list-objects-v2 | jq -r '.Contents[]?.Key' | while read -r key; do
    s3 "$1" "$2" get-object --key "$key" body 2>&1 && cksum <body
    s3 "$1" "$2" get-object-tagging --key "$key" 2>&1 || :
  done
}
settings() {  # URL BUCKET
  local part
  for part in bucket-{versioning,tagging,policy,lifecycle-configuration,encryption,cors} \
    object-lock-configuration; do s3 "$1" "$2" "get-$part" 2>&1; done
  s3 "$1" "$2" head-bucket
}
signed() {  # METHOD URL [FILE]
  local file=${3:-/dev/null}
  curl -qsSf -m 30 -X "$1" "$2" --data-binary "@$file" --aws-sigv4 aws:amz:us-east-1:s3 \
    -H "x-amz-content-sha256: $(sha256sum <"$file" | cut -c -64)" \
    -K - <<<"user = $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
}"""
LOOKUPS = {"VersionId": "version", "UploadId": "upload", "IfMatch": "etag", "IfNoneMatch": "etag"}
"""The shell function for each field in which `@` refers to something that the server has chosen."""


def request(access_key: str, bucket: str, method: str, arguments: Sequence[Any], node: Node) -> str:
    match method, *arguments:
        case ["open"]:
            return f"{FUNCTIONS}\nexport AWS_ACCESS_KEY_ID={quote(access_key)}"
        case ["once"]:
            return f"within 30 s3 {node.url} {bucket} create-bucket"
        case "execute", space, command:
            action, _, text = command.replace("B0", space).partition(" ")
            return _action(f"{node.url} {space}", space, action, json.loads(text or "{}"))
        case "dump", space, *path:
            return f"{'settings' if path[:1] == ['bucket'] else 'contents'} {node.url} {space}"
        case "read", key:
            return f"s3 {node.url} {bucket} get-object --key {quote(key)} body >/dev/null && cat body"
        case "write", key, value:
            put = f"s3 {node.url} {bucket} put-object --key {quote(key)} --body body"
            return f"padded {quote(json.dumps(value))} >body && {put}"
        case ["healthy"]:
            return f"aws --endpoint-url {node.url} s3api list-buckets"
    return ""


def of_minio(removals: Sequence[str], method: str, arguments: Sequence[Any], node: Node) -> str:
    """Only the requests that other servers of S3 lack."""
    admin = f"{node.url}/minio/admin/v3"
    match method, *arguments:
        case "execute", space, command if command.startswith("ADMIN "):
            _, verb, target, *body = command.replace("B0", space).split(maxsplit=3)
            url = quote(f"{admin}/{target}")
            return f"printf %s {quote(''.join(body))} >body && signed {quote(verb)} {url} body"
        case "dump", space, "bucket", "quota", *_:
            return f"signed GET '{admin}/get-bucket-quota?bucket={space}'"
        case ["export_and_import"]:
            steps = [
                f'signed GET "{admin}/export-bucket-metadata?bucket=$space" >backup || continue',
                *[f"s3 {node.url} $space {_dashed(action)}" for action in removals],
                f'signed PUT "{admin}/import-bucket-metadata?bucket=$space" backup',
            ]
            return "\n    ".join(["for space in $namespaces; do", *steps]) + "\n  done"
    return ""


def of_seaweedfs(master: str, method: str, arguments: Sequence[Any], node: Node) -> str:
    """Only the requests that other servers of S3 lack. The master's port for gRPC is new in each run."""
    match method, *arguments:
        case "execute", space, command if command.startswith("MASTER "):
            return join(
                ["curl", "-qsSf", f"http://{master}{command.removeprefix('MASTER ').replace('B0', space)}"]
            )
        case ["vacuum"]:
            return f"curl -qsSf 'http://{master}/vol/vacuum?garbageThreshold=0.0001'"
        case ["save_and_load"]:
            port = "$(declare -f run_node | sed -n 's/.*master.port.grpc=\\([0-9]*\\).*/\\1/p')"
            commands = "'fs.meta.save -o backup.meta /buckets' 'fs.meta.load backup.meta'"
            return f"printf '%s\\n' {commands} | weed shell -master={master}.{port}"
    return ""


def _action(place: str, bucket: str, action: str, fields: dict[str, Any]) -> str:
    words, numbers = ["s3", place, quote(_dashed(action))], fields.pop("Parts", None)
    for name, value in fields.items():
        if isinstance(value, bool):
            words.append(quote(f"--{'' if value else 'no-'}{_dashed(name)}"))
        else:
            words.append(f"{quote(f'--{_dashed(name)}')}={_value(place, bucket, name, fields)}")
    if action == "CompleteMultipartUpload":
        upload = f"{quote(fields['Key'])} {_value(place, bucket, 'UploadId', fields)}"
        words.append(f'--multipart-upload "$(parts {place} {upload} {quote(compact_json(numbers))})"')
    elif action == "GetObject":
        words.append("body")
    return " ".join(words)


def _value(place: str, bucket: str, name: str, fields: dict[str, Any]) -> str:
    """The shell's word for one of the fields."""
    match name, value := fields[name]:
        case "Body", str():
            unit, _, size = value.partition("*")
            return f'"$(body {quote(unit)} {int(size or len(unit))})"'
        case "CopySource", {"Key": key, "VersionId": _}:
            return quote(f"{bucket}/{key}?versionId=") + _value(place, bucket, "VersionId", value)
        case "CopySource", {"Key": key}:
            return quote(f"{bucket}/{key}")
        case "CopySourceIfMatch", "@":
            return f'"$(etag {place} {quote(fields["CopySource"]["Key"])})"'
        case "Delete", {"Objects": objects}:
            first, *rests = re.split(r'(?<="VersionId":")[^"]*', compact_json(value))
            versions = [_value(place, bucket, "VersionId", each) for each in objects if "VersionId" in each]
            return quote(first) + "".join(
                version + quote(rest) for version, rest in zip(versions, rests, strict=True)
            )
        case _, str() if name in LOOKUPS and value.startswith("@"):
            return f'"$({LOOKUPS[name]} {place} {quote(fields["Key"])} {int(value[1:] or 0)})"'
    return quote(value if isinstance(value, str) else compact_json(value))


def _dashed(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "-", name).lower()
