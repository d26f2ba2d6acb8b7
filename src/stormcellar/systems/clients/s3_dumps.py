"""Dumps a bucket, and asserts that its listings agree with each other and with reads."""

import json
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from stormcellar.systems import Unsupported
from stormcellar.systems.clients.long_values import abridged
from stormcellar.systems.clients.s3_buckets import Bucket, S3Refusal
from stormcellar.systems.commands.s3 import FOLDER_MARKER, KEYS, UPLOADED_KEYS

CONFIGURATIONS = {
    "versioning": "GetBucketVersioning",
    "lock": "GetObjectLockConfiguration",
    "tags": "GetBucketTagging",
    "policy": "GetBucketPolicy",
    "lifecycle": "GetBucketLifecycleConfiguration",
    "cors": "GetBucketCors",
    "encryption": "GetBucketEncryption",
    "acl": "GetBucketAcl",
    "ownership": "GetBucketOwnershipControls",
    "public-access": "GetPublicAccessBlock",
}
PAGE_SIZE = 2
NEXT_PAGE = {
    "ListObjects": {"Marker": "NextMarker"},
    "ListObjectsV2": {"ContinuationToken": "NextContinuationToken"},
    "ListObjectVersions": {"KeyMarker": "NextKeyMarker", "VersionIdMarker": "NextVersionIdMarker"},
}
"""The fields of the request for the next page, each with the field of the response that has its value."""

Entries = dict[str, dict[str, Any]]


def dump_bucket(bucket: Bucket) -> dict[str, Any]:
    """A server must have `ListObjectsV2` and `GetObject`. Any other part may be `Unsupported`."""
    try:
        listed = _by_key(_listing(bucket, "ListObjectsV2"))
    except S3Refusal as refusal:
        if refusal.code != "NoSuchBucket":
            raise
        return {}
    keys = sorted({*KEYS, *listed})
    parts: dict[str, Any] = {
        "objects": _objects(bucket, keys, listed),
        "versions": _optional(partial(_versions, bucket, listed)),
        "uploads": _optional(partial(_uploads, bucket)),
        "paged-listing": _optional(partial(_check_pages, bucket, "ListObjectsV2", listed)),
        "older-listing": _optional(partial(_check_pages, bucket, "ListObjects", listed)),
        "listing-by-folder": _optional(partial(_check_folders, bucket, listed)),
    }
    for name, action in CONFIGURATIONS.items():
        parts[name] = _optional(partial(_configuration, bucket, action))
    return {"bucket": parts}


def _optional(read: Callable[[], Any]) -> Any:
    """None if the bucket or object has no such configuration, for which S3 has a code of its own each."""
    try:
        return read()
    except S3Refusal as refusal:
        is_missing = refusal.code.startswith("NoSuch") or "NotFound" in refusal.code
        return None if is_missing else Unsupported(str(refusal))


def _configuration(bucket: Bucket, action: str, **request: str) -> Any:
    response = bucket.request(action, **request)
    if response.get("Policy", "").startswith("{"):
        return _unordered(json.loads(response["Policy"]))
    response.pop("Policy", None)  # a server without policies may respond with a listing
    return _unordered(response)


def _unordered(value: Any) -> Any:
    """Sorts all lists, because tags, grants, statements and actions are sets."""
    if isinstance(value, dict):
        return {name: _unordered(value[name]) for name in sorted(value)}
    return sorted(map(_unordered, value), key=repr) if isinstance(value, list) else value


def _objects(bucket: Bucket, keys: list[str], listed: Entries) -> Entries:
    objects = {}
    for key in keys:
        found = _read(bucket, listed.get(key), "object", Key=key)
        assert found is None or key in listed, f"an object can be read, but is not listed: {key}"
        if found is not None:
            objects[key] = found
    return objects


def _read(bucket: Bucket, entry: Mapping[str, Any] | None, what: str, **request: str) -> Any:
    """The object with all its headers, which must agree with its `entry` in a listing."""
    key = request["Key"]
    try:
        found = bucket.request("GetObject", **request)
    except S3Refusal as refusal:
        if entry is None:
            return None
        raise AssertionError(f"a listed {what} cannot be read ({refusal.code}): {key}") from None
    if entry is not None:
        size, tags = len(found["Body"]), [each.get("ETag", "").strip('"') for each in (entry, found)]
        assert entry["Size"] == size, f"a listed {what} has another size: {entry['Size']}, {size}, {key}"
        assert tags[0] == tags[1] or not all(tags), f"a listed {what} has another ETag: {key}"
    if key != FOLDER_MARKER:  # many servers keep it as a directory, which has no tags
        version = {"VersionId": found["VersionId"]} if found.get("VersionId") else {}
        found["tags"] = _optional(partial(_configuration, bucket, "GetObjectTagging", **(request | version)))
    return {**found, "Body": abridged(found["Body"])}


def _versions(bucket: Bucket, listed: Entries) -> Entries:
    """Those with an id. An object that was written without versioning is only among the `objects`, until a
    newer version hides it."""
    pages = list(_listing(bucket, "ListObjectVersions"))
    if listed and not any(page.get("Versions") for page in pages):
        raise S3Refusal("NotImplemented", "the listing of versions is empty, although there are objects")
    latest = [each["Key"] for each in _entries(pages, "Versions") if each.get("IsLatest")]
    deleted = [each["Key"] for each in _entries(pages, "DeleteMarkers") if each.get("IsLatest")]
    assert sorted(latest) == sorted(listed), f"the latest versions are not the objects: {latest}, {[*listed]}"
    assert len({*latest, *deleted}) == len(latest + deleted), "a key has several latest versions"
    in_pages = list(_listing(bucket, "ListObjectVersions", MaxKeys=PAGE_SIZE))
    assert _version_ids(in_pages) == _version_ids(pages), "ListObjectVersions has other versions in pages"

    versions: Entries = {}
    for kind in ("Versions", "DeleteMarkers"):
        for entry in _entries(pages, kind):
            key, version = entry["Key"], entry.get("VersionId") or "null"
            if kind == "Versions" and not entry.get("IsLatest"):
                entry["contents"] = _read(bucket, entry, "version", Key=key, VersionId=version)
            versions.setdefault(key, {}).setdefault(kind, []).append(entry)
    return versions


def _version_ids(pages: list[dict[str, Any]]) -> list[tuple[str, str]]:
    entries = [*_entries(pages, "Versions"), *_entries(pages, "DeleteMarkers")]
    return sorted((entry["Key"], entry.get("VersionId") or "null") for entry in entries)


def _uploads(bucket: Bucket) -> Entries:
    uploads: Entries = {}
    for key in UPLOADED_KEYS:
        for upload in bucket.uploads(key):
            parts = _optional(partial(bucket.parts, key, upload["UploadId"]))
            assert parts is not None, f"a listed upload does not exist: {key}"
            uploads.setdefault(key, {})[upload["UploadId"]] = parts
    return uploads


def _check_pages(bucket: Bucket, action: str, listed: Entries) -> None:
    keys = [entry["Key"] for entry in _entries(list(_listing(bucket, action, MaxKeys=PAGE_SIZE)), "Contents")]
    assert sorted(keys) == sorted(listed), f"{action} has other keys in pages: {keys}, {[*listed]}"


def _check_folders(bucket: Bucket, listed: Entries) -> None:
    keys, folders = [], [""]
    while folders:
        folder = folders.pop()
        pages = list(_listing(bucket, "ListObjectsV2", Prefix=folder, Delimiter="/"))
        keys += [entry["Key"] for entry in _entries(pages, "Contents")]
        inner = [entry["Prefix"] for entry in _entries(pages, "CommonPrefixes")]
        assert all(len(each) > len(folder) for each in inner), f"a folder is listed inside itself: {folder}"
        folders += inner
    assert sorted(keys) == sorted(listed), f"the folders have other keys than the bucket: {keys}, {[*listed]}"


def _listing(bucket: Bucket, action: str, **request: Any) -> Iterator[dict[str, Any]]:
    """Its pages. Without a delimiter, `ListObjects` continues after the last key."""
    markers: list[dict[str, str]] = [{}]
    while True:
        page = bucket.request(action, **request, **markers[-1])
        yield page
        if not page.get("IsTruncated"):
            return
        marker = {name: page[field] for name, field in NEXT_PAGE[action].items() if page.get(field)}
        if action == "ListObjects" and not marker and page.get("Contents"):
            marker = {"Marker": page["Contents"][-1]["Key"]}
        assert marker not in markers, f"{action} is truncated, but has no new marker"
        markers.append(marker)


def _entries(pages: list[dict[str, Any]], kind: str) -> list[dict[str, Any]]:
    return [entry for page in pages for entry in page.get(kind, ())]


def _by_key(pages: Iterator[dict[str, Any]]) -> Entries:
    return {entry["Key"]: entry for entry in _entries(list(pages), "Contents")}
