"""The arguments of a direct call, in each of its replays."""

import io
import json
from dataclasses import dataclass
from uuid import UUID

import pytest

from stormcellar.harness.races.replay.arguments import Arguments


@dataclass(frozen=True)
class Transfer:
    source: int
    targets: list[UUID]


def test_replay_gets_the_old_contents():
    lines, file = [{"sku": "a"}], io.BytesIO(b"text")
    arguments = Arguments({"lines": lines, "file": file})
    lines.pop().clear()
    file.read()
    arguments.restore(arguments.body)
    assert (lines, file.read()) == ([{"sku": "a"}], b"text")


def test_ids_move_and_return():
    one, two = UUID(int=1), UUID(int=2)
    arguments = Arguments({"args": (Transfer(7, [one, two]), print)})
    assert json.loads(arguments.body) == {"args": [{"source": 7, "targets": [str(one), str(two)]}, None]}
    moved = json.dumps({"args": [{"source": 8, "targets": [str(two), str(one)]}, None]}).encode()
    assert arguments.restore(moved) == {"args": (Transfer(8, [two, one]), print)}
    assert arguments.restore(arguments.body) == {"args": (Transfer(7, [one, two]), print)}


def test_unfitting_id_is_refused():
    with pytest.raises(ValueError, match="slug"):
        Arguments({"number": 7}).restore(b'{"number": "slug"}')
