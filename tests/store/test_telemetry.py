"""Traces of real nodes, in which users' services take part by the header `traceparent`."""

from __future__ import annotations

from pathlib import Path
from secrets import token_hex

import trio
from msgspec.structs import replace
from opentelemetry.proto_json.trace.v1.trace import Span, TracesData

from stormcellar.store.config import NodeConfig
from stormcellar.store.core.messages import Get
from stormcellar.trace_context import TraceContext, known_part, parse, traceparent
from tests.support.http_client import ask
from tests.support.runtimes import Nodes


def spans(folder: Path, trace_id: str) -> dict[str, list[Span]]:
    """Those of one trace, by node."""
    found: dict[str, list[Span]] = {}
    for path in folder.iterdir():
        for line in path.read_text().splitlines():
            for part in TracesData.from_json(line).resource_spans:
                for span in [span for scope in part.scope_spans for span in scope.spans]:
                    if span.trace_id == bytes.fromhex(trace_id):
                        found.setdefault(path.name, []).append(span)
    return found


def test_requests_with_traceparent(tmp_path: Path) -> None:
    """n3 records no traces, and takes part all the same."""

    class Traced(Nodes):
        def config(self, name: str) -> NodeConfig:
            return replace(super().config(name), traces=None if name == "n3" else tmp_path / name)

    async def main() -> None:
        nodes = Traced(3, http=True)
        async with nodes.running():
            port = nodes.http["n1"].port
            found: dict[str, list[Span]] = {}
            while found.keys() != {"n1", "n2"}:  # the nodes need a moment to know each other
                context = TraceContext(token_hex(16), token_hex(8))
                await ask(port, "PUT", "/kv/x?level=all", b"1", {"traceparent": str(context)})
                found = spans(tmp_path, context.trace_id)
            client = await nodes.open("n1")
            traceparent.set(str(context := TraceContext(token_hex(16), token_hex(8))))
            await client.request(Get("x", "all"))
            asked = spans(tmp_path, context.trace_id)
            traceparent.set("")
            await ask(port, "GET", "/kv/x", headers={"traceparent": "00-no-trace-01"})
        put, get = ([span.name for span in each["n1"]] for each in (found, asked))
        assert (put[-1], get[-1]) == ("Put", "Get")
        ids = {span.span_id for each in asked.values() for span in each} | {bytes.fromhex(context.span_id)}
        assert {span.parent_span_id for each in asked.values() for span in each} <= ids

    trio.run(main)


def test_invalid_traceparent() -> None:
    valid = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    assert parse(valid) == ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331")
    for text in ("", valid[:-1], valid.upper(), valid + "\n", f"00-{'0' * 32}-b7ad6b7169203331-01"):
        assert parse(text) is None


def test_versions_of_traceparent() -> None:
    fields = "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"
    for text in (f"00-{fields}", f"01-{fields}", f"cc-{fields}-what-the-future-adds"):
        assert known_part(text) == f"00-{fields}"
    for text in (f"ff-{fields}", f"00-{fields}-more", f"01-{fields}more"):
        assert (parse(text), known_part(text)) == (None, "")
