"""Whenever a stored record changes, the data format gets a new number.

`formats/N.txt` describes what format N stores. Never edit such a file. If this test fails, raise `_FORMAT` in
`storage.py`, add the file for the new number, and give `test_upgrade.py` directories of the old format.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from msgspec import NODEFAULT, inspect
from msgspec.structs import replace

from stormcellar.store import core
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.gossip.features import KNOW_CHANGES, KNOW_LOCKS, KNOW_REVISIONS, KNOW_STREAMS
from stormcellar.store.core.machine import Persist
from stormcellar.store.core.messages import (
    Access,
    Delete,
    Increment,
    LastSeen,
    Layout,
    Note,
    Put,
    Record,
    Run,
    Transact,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.ownership.layout_state import REBUILD_ASKED
from stormcellar.store.core.ownership.registration import FOUNDER, NO_FOUNDER
from stormcellar.store.persistence.storage import _FORMAT, Owner
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver

NAMES = re.compile(r"n[0-9]")


def described(kind: inspect.Type, structs: dict[str, str]) -> str:
    """The name of a type. Adds a line to `structs` for each struct in it."""
    match kind:
        case inspect.StructType(cls=cls, fields=fields):
            entries = [
                f"{field.encode_name}: {described(field.type, structs)}"
                + ("" if field.default is NODEFAULT else f" = {field.default!r}")
                for field in fields
            ]
            form = "array" if kind.array_like else "map"
            structs[cls.__name__] = f"{cls.__name__} ({form}, tag {kind.tag}): {'; '.join(entries)}"
            return cls.__name__
        case inspect.UnionType(types=parts) | inspect.TupleType(item_types=parts):
            names = [described(part, structs) for part in parts]
            return " | ".join(names) if isinstance(kind, inspect.UnionType) else f"({', '.join(names)})"
        case inspect.CollectionType(item_type=item):
            return f"[{described(item, structs)}]"
        case inspect.DictType(key_type=key, value_type=value):
            return f"{{{described(key, structs)}: {described(value, structs)}}}"
        case inspect.LiteralType(values=values):
            return " | ".join(map(repr, values))
    return type(kind).__name__.removesuffix("Type").lower()


def shape(content: Any) -> str:
    """The types in a note, which has no declared ones."""
    if isinstance(content, dict):
        entries = {f"{NAMES.sub('NODE', key)}: {shape(value)}" for key, value in content.items()}
        return f"{{{', '.join(sorted(entries))}}}"
    if isinstance(content, list | tuple):
        parts = [*map(shape, content)]
        is_record = isinstance(content, tuple) or len({*parts}) > 1
        return f"({', '.join(parts)})" if is_record else f"[{''.join({*parts})}]"
    return type(content).__name__


class Noting(ScriptedDriver):
    def __init__(self) -> None:
        self.notes: dict[str, str] = {}
        super().__init__(3, replace(FORGETFUL, probe_nanos=SECOND, scrub_nanos=20 * SECOND))

    def carry_out(self, name, effect):
        if isinstance(effect, Persist) and isinstance(effect.record, Note):
            key = effect.key.rstrip("0123456789")
            self.notes[key] = max(self.notes.get(key, ""), shape(effect.record.content), key=len)
        super().carry_out(name, effect)


def notes() -> dict[str, str]:
    """The shape of each note, from a cluster that has had a reason to write all of them."""
    cluster = Noting()
    cluster.admin("n1", "bucket", bucket="votes", n="3", conflict="counter")
    for number in range(70):
        cluster.call("n1", Increment(f"votes/{number}", 1, "quorum"))
    cluster.call("n1", Put("cell", b"v", "quorum"))
    cluster.call("n1", Delete("cell", "quorum"))
    cluster.call("n1", Transact((Access("write", "a", b"1"), Access("write", "b", b"1")), "two-phase"))
    cluster.join("n4", by="n1")
    cluster.run_for(100)
    accuser = cluster.nodes["n2"]
    accuser.send("n1", LastSeen(cluster.nodes["n1"].instance_id, Run(1, 1, 1)))
    cluster.run_for(3)
    return cluster.notes | {
        FOUNDER: shape(NO_FOUNDER.content),
        REBUILD_ASKED: "bool",
    }  # the driver writes these


def test_records_match_format_number() -> None:
    structs: dict[str, str] = {}
    records, *_ = [described(inspect.type_info(kind), structs) for kind in (Record, Owner, Layout, Event)]
    written = notes()
    sources = "".join([path.read_text() for path in Path(core.__file__).parent.rglob("*.py")])
    keys = {*re.findall(r'= "([a-z]/[a-z-]*)"', sources)}
    only_in_upgrades = {KNOW_LOCKS, KNOW_CHANGES, KNOW_STREAMS, KNOW_REVISIONS}
    assert {key for key in keys if key.startswith("m/")} - only_in_upgrades <= written.keys()
    lines = [f"Record: {records}", *sorted(structs.values())]
    lines += [f"{key} {written.get(key, '')}".rstrip() for key in sorted(keys)]
    assert lines == (Path(__file__).with_name("formats") / f"{_FORMAT}.txt").read_text().splitlines()
