"""Dumps an origin and its copy, which is a mirror, a stream with a source, or the target of republishing.

The server copies in the background, so a copy may lag at any time, and its dump only has counters that must
not fall. Its messages are checked against the origin instead.
"""

import re
from collections.abc import Mapping
from typing import Any

ORIGIN, COPY = "-o1", "-c1"
"""The ends of their names."""
_SEQUENCE = re.compile(r"(?:Nats-Stream-Source: \S+|Nats-Sequence:) (\d+)")


def check_copy(config: Mapping[str, Any], copied: Mapping[int, Any], originals: Mapping[int, Any]) -> None:
    """The `originals` must have been read after the copy. Republishing may lose messages, so only the other
    two kinds must have each one up to their last, once and in order."""
    sequences = []
    for own, message in copied.items():
        header = _SEQUENCE.search(message["hdrs"])
        sequences.append(int(header[1]) if header else own)
        original = originals.get(sequences[-1], message)
        assert message["data"] == original["data"], f"the copy of message {sequences[-1]} has other data"
    (source,) = config.get("sources") or [config.get("mirror")]
    if not (source and sequences):
        return
    assert sequences == sorted(set(sequences)), "a copy does not have its messages once and in order"
    for sequence, original in originals.items():
        is_due = source.get("opt_start_seq", 0) <= sequence < sequences[-1]
        if is_due and source.get("filter_subject") in (None, original["subject"]):
            assert sequence in sequences, f"a copy has skipped message {sequence} of its origin"


def as_dump(origin: Mapping[str, Any], copy: Mapping[str, Any] | None) -> dict[str, Any]:
    """Takes the dumps of both streams. The origin's consumers are the server's own, which come and go."""
    found = {"origin": {part: origin[part] for part in ("config", "state", "messages")}}
    if copy:
        check_copy(copy["config"], copy["messages"], origin["messages"])
        counters = {name: copy["state"][name] for name in ("messages", "bytes")}
        found["copy"] = {"config": copy["config"], "state": counters}
    return found
