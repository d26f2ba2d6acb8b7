"""OpenTelemetry's JSON form of traces (OTLP), with one object in each line, as the collector's file exporter
writes it and its `otlpjsonfile` receiver reads it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.trace_context import Kind

KINDS: Final[dict[Kind, int]] = {"internal": 1, "server": 2, "client": 3, "producer": 4}
ERROR: Final = 2


class SpanStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    code: int = 0
    message: str = ""


class SpanRecord(msgspec.Struct, rename="camel", omit_defaults=True, kw_only=True):
    """Times are nanoseconds since the epoch, in decimal digits."""

    trace_id: str
    span_id: str
    parent_span_id: str = ""
    name: str
    kind: int = 1
    start_time_unix_nano: str
    end_time_unix_nano: str
    attributes: list[Any] = []
    status: SpanStatus = SpanStatus()

    @property
    def start_ns(self) -> int:
        return int(self.start_time_unix_nano)

    @property
    def end_ns(self) -> int:
        return int(self.end_time_unix_nano)

    def get(self, name: str) -> str:
        """The value of an attribute, or an empty string."""
        values = [attribute["value"] for attribute in self.attributes if attribute["key"] == name]
        return str(next(iter(values[0].values()))) if values else ""


def attributes(values: Mapping[str, str]) -> list[Any]:
    return [{"key": name, "value": {"stringValue": value}} for name, value in values.items() if value]


def line(spans: Mapping[str, Sequence[SpanRecord]]) -> bytes:
    """`spans` by the name of their service."""
    found = [
        {
            "resource": {"attributes": attributes({"service.name": service})},
            "scopeSpans": [{"scope": {"name": "stormcellar"}, "spans": some}],
        }
        for service, some in spans.items()
    ]
    return msgspec.json.encode({"resourceSpans": found}) + b"\n"


def read(path: Path, containing: Sequence[str]) -> Iterator[tuple[str, SpanRecord]]:
    """The spans, each with its service, of the lines that contain one of these texts. Torn lines are left
    out."""
    with path.open("rb") as lines:
        for data in lines:
            if data.endswith(b"\n") and any(text.encode() in data for text in containing):
                for part in msgspec.json.decode(data)["resourceSpans"]:
                    named = {
                        attribute["key"]: attribute["value"] for attribute in part["resource"]["attributes"]
                    }
                    service = named["service.name"]["stringValue"]
                    for scope in part["scopeSpans"]:
                        for span in msgspec.convert(scope["spans"], list[SpanRecord]):
                            yield service, span
