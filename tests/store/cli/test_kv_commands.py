"""The commands of `kv` with fake nodes: requests, output and exit status."""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from rich.console import Console

from stormcellar.json_text import json_text
from stormcellar.store.__main__ import main
from stormcellar.store.cli.reports import NodeReport
from stormcellar.store.cli.views import cluster_view
from stormcellar.store.core.messages import (
    Access,
    Admin,
    Body,
    Bucket,
    Cas,
    ChangeElements,
    ChangeFields,
    Delete,
    Done,
    Failed,
    Found,
    FoundCopies,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundMany,
    FoundSiblings,
    Get,
    Increment,
    Inspect,
    Layout,
    Member,
    MultiGet,
    Put,
    Report,
    Request,
    Response,
    Scan,
    Scanned,
    Transact,
    Transacted,
)
from stormcellar.store.net.address import Address
from tests.support.fake_node import HANG_UP, FakeNode, in_a_thread, know_each_other, refusing

BUCKETS = (Bucket("carts", 3, "siblings"), Bucket("visits", 3, "counter"))
STATUS: dict[str, Any] = {
    "node": "n1",
    "epoch": 1,
    "birth": 77,
    "requests_open": 0,
    "requests_served": 1234,
    "requests_failed": 0,
    "disk_full": False,
    "members": {"n1": {"state": "alive"}, "n2": {"state": "dead"}},
    "hints": {"held": {"n2": 3}, "delivered": 0},
    "ranges_with_quorum": "128 of 192",
    "partitioned_since": None,
}


class Answer(NamedTuple):
    status: int
    out: str
    err: str


Kv = Callable[..., Answer]


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[FakeNode]]:
    """Three nodes of one cluster with buckets."""
    three = [FakeNode(name, refusing("unavailable")) for name in ("n1", "n2", "n3")]
    with in_a_thread(*three):
        yield three


@pytest.fixture
def kv(nodes: list[FakeNode], capsys: pytest.CaptureFixture[str]) -> Kv:
    layout = know_each_other(nodes)
    for node in nodes:
        node.asked.clear()
        node.answer = refusing("unavailable")
        node.layout = Layout(1, layout.owners, 3, layout.vnodes, layout.voters, None, BUCKETS)

    def run(*arguments: str, answer: Response | Callable[[Request], Any] | None = None) -> Answer:
        """Runs a command against the first node, with this answer."""
        if answer is not None:
            nodes[0].answer = answer if callable(answer) else lambda request: _numbered(answer, request.id)
        status = main([*arguments, "--node", str(nodes[0].address)])
        return Answer(status, *capsys.readouterr())

    return run


def _numbered(response: Response, number: int) -> Response:
    return type(response)(number, *[getattr(response, name) for name in response.__struct_fields__[1:]])


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        (["put", "k", "v"], Put("k", b"v", "linearizable")),
        (["put", "k", "v", "--level", "one", "--ttl", "5m"], Put("k", b"v", "one", 300_000)),
        (["put", "carts/c", "v", "--context", "c2Vlbg=="], Put("carts/c", b"v", "quorum", context=b"seen")),
        (["put", "other/c", "v"], Put("other/c", b"v", "linearizable")),
        (["cas", "k", "a", "b"], Cas("k", b"a", b"b", "linearizable")),
        (["cas", "k", "--absent", "b"], Cas("k", None, b"b", "linearizable")),
        (["delete", "k"], Delete("k", "linearizable")),
        (["delete", "carts/c", "--context", "c2Vlbg=="], Delete("carts/c", "quorum", b"seen")),
        (["incr", "visits/v"], Increment("visits/v", 1, "quorum")),
        (["incr", "visits/v", "-7"], Increment("visits/v", -7, "quorum")),
        (["add", "tags/t", "x", "y", "--level", "all"], ChangeElements("tags/t", (b"x", b"y"), (), "all")),
        (["remove", "t", "x", "--level", "one"], ChangeElements("t", (), (b"x",), "one")),
        (["set", "u", "a=1", "b=x=y", "--level", "one"], ChangeFields("u", {"a": b"1", "b": b"x=y"}, "one")),
        (["unset", "u", "a", "--level", "one"], ChangeFields("u", {"a": None}, "one")),
        (["leave", "n3"], Admin("leave", {"node": "n3"})),
        (["resolve", "n3/7/a", "abort"],
         Admin("resolve", {"transaction": "n3/7/a", "decision": "abort"})),
        (["bucket", "b", "--n", "2", "--conflict", "set"],
         Admin("bucket", {"bucket": "b", "n": "2", "conflict": "set"})),
    ],
)  # fmt: skip
def test_change_sends_one_request(kv: Kv, nodes: list[FakeNode], words: list[str], asked: Body) -> None:
    assert kv(*words, answer=Done(1)) == Answer(0, "", "")
    assert [body for body in nodes[0].asked if not isinstance(body, Get)] == [asked]
    said = kv(*words, "--json", answer=Done(1))
    assert (said.status, json.loads(said.out)["done"], said.err) == (0, True, "")


@pytest.mark.parametrize(
    ("found", "plain", "document"),
    [
        (Found(1, b"v\n"), "v\n", {"value": "v\n"}),
        (FoundCount(1, 5), "5\n", {"count": 5}),
        (FoundElements(1, (b"y", b"x")), "x\ny\n", {"elements": ["y", "x"]}),
        (FoundFields(1, {"f": b"1"}), "f\t1\n", {"fields": {"f": "1"}}),
        (Found(1, b"v"), "v\n", {"value": "v"}),
        (Found(1, b""), "\n", {"value": ""}),
        (Found(1, b"v\0"), "v\0", {"value": "v\0"}),
        (FoundSiblings(1, (b"a",), b"seen"), "a\n", {"values": ["a"], "context": "c2Vlbg=="}),
        (
            FoundSiblings(1, (b"a", b"b"), b"seen"),
            "# 2 siblings; put one value with --context c2Vlbg==\na\nb\n",
            {"values": ["a", "b"], "context": "c2Vlbg=="},
        ),
    ],
)
def test_get_prints_what_there_is(kv: Kv, found: Response, plain: str, document: dict[str, Any]) -> None:
    assert kv("get", "k", answer=found) == Answer(0, plain, "")
    assert json.loads(kv("get", "k", "--json").out) == {"key": "k"} | document


def test_get_of_absent_key(kv: Kv) -> None:
    assert kv("get", "k", answer=Found(1, None)) == Answer(1, "", "kv: 'k' has no value at linearizable\n")
    said = kv("get", "k", "--json")
    assert (said.status, json.loads(said.out)) == (1, {"key": "k", "value": None})


@pytest.mark.parametrize("found", [Found(1, b"v"), FoundSiblings(1, (b"v",), b"seen")])
def test_get_of_exact_bytes(kv: Kv, found: Response) -> None:
    assert kv("get", "k", "--raw", answer=found).out == "v"


@pytest.mark.parametrize(
    ("key", "elsewhere", "held", "status"),
    [
        ("k", "quorum", Found(1, b"v"), 1),
        ("k", "quorum", FoundCount(1, 3), 1),
        ("carts/c", "linearizable", Found(1, b"v"), 1),
        ("visits/v", "linearizable", Found(1, b"7"), 0),
    ],
)
def test_get_names_other_level(kv: Kv, key: str, elsewhere: str, held: Response, status: int) -> None:
    def answer(request: Request) -> Response:
        assert isinstance(request.body, Get)
        if request.body.level == elsewhere:
            return _numbered(held, request.id)
        return FoundCount(request.id, 0) if key == "visits/v" else Found(request.id, None)

    said = kv("get", key, answer=answer)
    assert said.status == status
    assert f"kv get {key} --level {elsewhere}" in said.err
    assert json.loads(kv("get", key, "--json").out)["other_level"] == elsewhere


def test_delete_names_other_level(kv: Kv) -> None:
    def answer(request: Request) -> Response:
        return Found(request.id, b"v") if isinstance(request.body, Get) else Done(request.id)

    said = kv("delete", "k", answer=answer)
    assert (said.status, said.out) == (0, "")
    assert "kv delete k --level quorum" in said.err
    assert json.loads(kv("delete", "k", "--json").out) == {"done": True, "other_level": "quorum"}
    assert kv("delete", "k", "--level", "linearizable") == Answer(0, "", "")


@pytest.mark.parametrize("words", [["-"], ["--file", "-"], ["--file", "image"]])
def test_put_of_file_or_stdin(
    kv: Kv, nodes: list[FakeNode], words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    value = bytes(range(256)) * 4096
    monkeypatch.chdir(tmp_path)
    Path("image").write_bytes(value)
    with open("image") as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        assert kv("put", "k", *words, answer=Done(1)) == Answer(0, "", "")
    assert nodes[0].asked == [Put("k", value, "linearizable")]


@pytest.mark.skipif(not Path("/dev/zero").exists(), reason="needs /dev/zero")
@pytest.mark.parametrize("words", [["-"], ["--file", "/dev/zero"]])
def test_put_of_endless_input(
    kv: Kv, nodes: list[FakeNode], words: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with open("/dev/zero") as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        said = kv("put", "k", *words, "--json")
    assert (said.status, json.loads(said.out)["code"], nodes[0].asked) == (254, "too-large", [])


def test_get_of_several_keys(kv: Kv, nodes: list[FakeNode]) -> None:
    answer = FoundMany(1, (Found(0, b"v"), Found(0, None), Failed(0, "timeout", "late")))
    said = kv("get", "a", "b", "c", answer=answer)
    assert nodes[0].asked == [MultiGet(("a", "b", "c"), "linearizable")]
    lines = [line.split("\t") for line in said.out.splitlines()]
    assert [line[0] for line in lines] == ["a", "b", "c"]
    assert json.loads(lines[0][1]) == "v"
    assert json.loads(lines[1][1]) is None
    assert json.loads(lines[2][1])["code"] == "timeout"
    assert said.status == 1


def test_get_of_stale_value(kv: Kv, nodes: list[FakeNode]) -> None:
    assert kv("get", "k", "--stale", "5s", answer=Found(1, b"v", 250)) == Answer(0, "v\n", "")
    assert nodes[0].asked == [Get("k", "linearizable", 5000)]
    assert json.loads(kv("get", "k", "--stale", "5s", "--json").out)["age_ms"] == 250
    assert kv("get", "k", "l", "--stale", "5s").status == 254


def test_get_uses_level_of_bucket(kv: Kv, nodes: list[FakeNode]) -> None:
    def answer(request: Request) -> Response:
        assert isinstance(request.body, MultiGet)
        found = [Found(0, f"{key} at {request.body.level}".encode()) for key in request.body.keys]
        return FoundMany(request.id, tuple(found))

    said = kv("get", "a", "carts/c", "b", answer=answer)
    assert [json.loads(line.split("\t")[1]) for line in said.out.splitlines()] == [
        "a at linearizable",
        "carts/c at quorum",
        "b at linearizable",
    ]
    assert len(nodes[0].asked) == 2


def test_scan_pages_and_cost(kv: Kv, nodes: list[FakeNode]) -> None:
    pages = [
        Scanned(1, (("a", Found(0, b"1")), ("b", FoundCount(0, 2))), True, {"messages": 4}),
        Scanned(1, (("c", Found(0, b"3")),), False, {"messages": 3}),
    ]

    def answer(request: Request) -> Response:
        if request.body.level == "quorum":
            return Scanned(request.id, (), False, {})
        return _numbered(pages[len(nodes[0].asked) - 1], request.id)

    assert kv("scan", "", answer=answer) == Answer(0, 'a\t"1"\nb\t2\nc\t"3"\n', "")
    assert nodes[0].asked == [
        Scan("", "", 100, "linearizable", True),
        Scan("", "b", 98, "linearizable", True),
        Scan("", "", 1, "quorum", True),
    ]
    nodes[0].asked.clear()
    document = json.loads(kv("scan", "--limit", "2", "--json").out)
    assert document == {
        "items": [{"key": "a", "value": "1"}, {"key": "b", "count": 2}],
        "more": True,
        "level": "linearizable",
        "cost": {"messages": 4},
    }
    nodes[0].asked.clear()
    assert "--after b" in kv("scan", "--limit", "2").err


@pytest.mark.parametrize("ends", ["", "timeout"])
def test_scan_streams_one_document(kv: Kv, nodes: list[FakeNode], ends: str) -> None:
    """The pages make up the same text as one document, also if a later one fails."""

    def answer(request: Request) -> Response:
        number = len(nodes[0].asked)
        if request.body.level == "quorum":
            return Scanned(request.id, (), False, {})
        if ends and number == 3:
            return Failed(request.id, ends, "")
        return Scanned(request.id, ((f"k{number}", FoundElements(0, (b"x",))),), number < 3, {"bytes": 1})

    said = kv("scan", "", "--json", answer=answer)
    keys = ["k1", "k2"] if ends else ["k1", "k2", "k3"]
    document = {
        "items": [{"key": key, "elements": ["x"]} for key in keys],
        "more": bool(ends),
        "level": "linearizable",
        "cost": {"bytes": len(keys)},
    }
    if ends:
        document |= {"error": ends, "code": ends, "definite": False}
    assert said == Answer(1 if ends else 0, json_text(document, indent=2) + "\n", "")


def test_scan_without_keys(kv: Kv) -> None:
    document = {"items": [], "more": False, "level": "linearizable", "cost": {}}
    assert kv("scan", "--json", answer=Scanned(1, (), False, {})).out == json_text(document, indent=2) + "\n"


def test_txn_of_words(kv: Kv, nodes: list[FakeNode]) -> None:
    words = "read a write b 5 append log x expect c 7 delete d absent e read f"
    values = (b"1", None, None, None, None, None, None)
    assert kv("txn", *words.split(), answer=Transacted(1, values)) == Answer(0, 'a\t"1"\nf\tnull\n', "")
    steps = (
        Access("read", "a"),
        Access("write", "b", b"5"),
        Access("append", "log", b"x"),
        Access("expect", "c", b"7"),
        Access("write", "d"),
        Access("expect", "e"),
        Access("read", "f"),
    )
    assert nodes[0].asked == [Transact(steps, "consensus")]
    document = json.loads(kv("txn", *words.split(), "--json").out)
    assert document == {"done": True, "values": ["1", *[None] * 6]}


@pytest.mark.parametrize("words", [["-"], ["--file", "-"], ["--file", "steps"]])
def test_txn_of_json(
    kv: Kv, nodes: list[FakeNode], words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("steps").write_text('[["read", "a"], ["write", "b", {"base64": "/w=="}], ["absent", "c"]]')
    with open("steps") as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        said = kv("txn", *words, "--commit", "two-phase", answer=Transacted(1, (b"v", None, None)))
    assert said == Answer(0, "v\n", "")
    steps = (Access("read", "a"), Access("write", "b", b"\xff"), Access("expect", "c"))
    assert nodes[0].asked == [Transact(steps, "two-phase")]


@pytest.mark.parametrize(
    "given", ["[1", "{}", "[[]]", '[["read"]]', '[["read", "a", 1]]', '[["write", "a", 5]]']
)
def test_txn_of_invalid_json(kv: Kv, nodes: list[FakeNode], given: str, tmp_path: Path) -> None:
    (tmp_path / "steps").write_text(given)
    said = kv("txn", "--file", str(tmp_path / "steps"), "--json")
    assert (said.status, json.loads(said.out)["code"], nodes[0].asked) == (254, "bad-request", [])


def test_inspect_shows_each_copy(kv: Kv, nodes: list[FakeNode]) -> None:
    answer = FoundCopies(1, {"n2": Found(0, b"old"), "n1": Found(0, b"new")})
    assert kv("inspect", "k", answer=answer).out == 'n1\t"new"\nn2\t"old"\n'
    assert nodes[0].asked[0] == Inspect("k")


@pytest.mark.parametrize(
    ("words", "weak", "shown"),
    [
        ((), None, '"strict"'),
        ((), b"weak", '"weak"'),
        (("--level", "one"), None, "null"),
        (("--level", "linearizable"), b"weak", '"strict"'),
    ],
)
def test_inspect_chooses_the_data(kv: Kv, words: tuple[str, ...], weak: bytes | None, shown: str) -> None:
    def answer(request: Request) -> Response:
        if isinstance(request.body, Get):
            return Found(request.id, b"strict")
        return FoundCopies(request.id, {"n1": Found(0, b"strict" if request.body.linearizable else weak)})

    said = kv("inspect", "k", *words, answer=answer)
    assert said.out == f"n1\t{shown}\n"
    assert ("--level linearizable" in said.err) == (not words and weak is not None)


def test_absent_key_is_no_outage(kv: Kv, monkeypatch: pytest.MonkeyPatch) -> None:
    def statuses(*words: str) -> list[int]:
        found = [kv("get", "k", *words, answer=Found(1, value)).status for value in (b"v", None)]
        return [*found, kv("get", "k", "--timeout", "0.1", *words, answer=refusing("unavailable")).status]

    assert statuses() == [0, 1, 1]
    assert statuses("--absent-status", "2") == [0, 2, 1]
    monkeypatch.setenv("KV_ABSENT_STATUS", "3")
    assert statuses() == [0, 3, 1]


def test_scan_hints_at_other_level(kv: Kv) -> None:
    def answer(request: Request) -> Response:
        items = (("carts/ann", Found(0, b"v")),) if request.body.level == "quorum" else ()
        return Scanned(request.id, items, False, {})

    assert "kv scan ca --before d --level quorum" in kv("scan", "ca", "--before", "d", answer=answer).err
    assert json.loads(kv("scan", "--json").out)["other_level"] == "quorum"
    assert kv("scan", "--level", "linearizable").err == ""


@pytest.mark.parametrize(
    ("code", "status", "definite"),
    [("mismatch", 1, True), ("timeout", 1, False), ("bad-request", 254, True)],
)
def test_refusal_as_text_and_json(kv: Kv, code: str, status: int, definite: bool) -> None:
    assert kv("put", "k", "v", answer=refusing(code)) == Answer(status, "", f"kv: {code}: as it is\n")
    said = kv("put", "k", "v", "--json")
    assert (said.status, said.err) == (status, "")
    assert json.loads(said.out) == {"error": f"{code}: as it is", "code": code, "definite": definite}


def test_broken_connection_is_indefinite(kv: Kv) -> None:
    said = kv("put", "k", "v", "--json", answer=lambda request: HANG_UP)
    document = json.loads(said.out)
    assert (said.status, document["code"], document["definite"]) == (1, "lost", False)


def test_retry_on_next_node(
    kv: Kv, nodes: list[FakeNode], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes[1].answer = lambda request: Done(request.id)
    both = f"{nodes[0].address},{nodes[1].address}"
    assert main(["put", "k", "v", "--node", both]) == 0
    assert len(nodes[0].asked) == len(nodes[1].asked) == 1
    monkeypatch.setenv("KV_NODE", both)
    assert main(["put", "k", "v"]) == 0
    monkeypatch.setenv("KV_NODE", "nonsense")
    assert main(["put", "k", "v"]) == 254
    assert "'nonsense'" in capsys.readouterr().err


def test_status_of_one_and_all(kv: Kv, nodes: list[FakeNode]) -> None:
    said = kv("status", answer=Report(1, STATUS))
    assert "requests_served     1234\n" in said.out
    assert "members n2          state dead\n" in said.out
    assert json.loads(kv("status", "--json").out) == STATUS
    nodes[1].answer = lambda request: Report(request.id, STATUS | {"node": "n2", "partitioned_since": 5})
    said = kv("status", "--all")
    assert said.status == 1
    heading, *rows = [line.split("\t") for line in said.out.splitlines()]
    assert heading[:3] == ["node", "address", "state"]
    assert rows[0][0:1] + rows[0][2:7] == ["n1", "serves", "1", "1 alive, 1 dead", "128 of 192", "3"]
    assert rows[1][2].startswith("other nodes unreachable for ")
    assert rows[2][:3] == ["n3", str(nodes[2].address), "unavailable: as it is"]
    documents = json.loads(kv("status", "--all", "--json").out)
    assert [document.get("node") for document in documents] == ["n1", "n2", None]
    assert documents[2]["error"] == "unavailable: as it is"


def test_status_explains_outdated_address(kv: Kv, nodes: list[FakeNode]) -> None:
    former = FakeNode("n0", refusing("unavailable"))
    for node in nodes:
        node.answer = lambda request: Report(request.id, STATUS)
    with in_a_thread(former):
        said = kv("status", "--all", "--node", str(former.address))
    assert said.status == 1
    (line,) = [line for line in said.out.splitlines() if line.startswith("#")]
    assert line.startswith(f"# the cluster has no owner at {former.address};")


@pytest.mark.parametrize(("lost", "is_stuck"), [(["n2"], False), (["n2", "n3"], True)])
def test_status_names_remedy_for_lost_disks(kv: Kv, nodes: list[FakeNode], lost, is_stuck) -> None:
    for node in nodes:
        status = STATUS | {"node": node.name, "council": ["n1", "n2", "n3"]}
        if node.name in lost:
            status |= {"serves": False, "standing": "amnesia", "why_not": "has other data"}
        node.answer = lambda request, status=status: Report(request.id, status)
    said = kv("status", "--all")
    assert ("kv salvage" in said.out, said.status) == (is_stuck, 1 if is_stuck else 0)


def test_transaction_in_doubt_is_listed(kv: Kv, nodes: list[FakeNode]) -> None:
    one = {"transaction": "n3/7/a b", "coordinator": "n3", "keys": ["a b", "c"], "age_ms": 5000}
    for node in nodes:
        node.answer = lambda request: Report(request.id, STATUS | {"transactions_in_doubt": [one]})
    assert "transaction n3/7/a b, coordinator n3, keys a b, c, age_ms 5000\n" in kv("status").out
    (line,) = [line for line in kv("status", "--all").out.splitlines() if line.startswith("#")]
    assert line.endswith("holds a b, c: kv resolve 'n3/7/a b' commit|abort")


def test_status_explains_blocked_move(kv: Kv, nodes: list[FakeNode]) -> None:
    for node in nodes:
        node.answer = lambda request: Report(request.id, STATUS | {"transfer": {"blocked": "n2 is gone"}})
    said = kv("status", "--all")
    assert ([line for line in said.out.splitlines() if line.startswith("#")], said.status) == (
        ["# n2 is gone"],
        0,
    )


@pytest.mark.parametrize("wait", ["awaits_load", "awaits_admission"])
def test_status_table_shows_waits(wait: str) -> None:
    at = Address("10.0.0.1", 7000)
    screen = Console(width=80, file=io.StringIO())
    with screen.capture() as capture:
        screen.print(cluster_view([NodeReport(at, STATUS | {"standing": "serves", wait: True}, "")]))
    assert [line.split()[2] for line in capture.get().splitlines() if str(at) in line] == ["waits"]


def test_status_table_fits_80_columns() -> None:
    far = Address("192.168.100.100", 17000)
    told = [
        NodeReport(far, STATUS | {"requests_served": 12_345_678, "partitioned_since": 5, "epoch": 120}, ""),
        NodeReport(
            far, STATUS | {"serves": False, "standing": "forgotten", "why_not": "knows no layout yet"}, ""
        ),
        NodeReport(far, None, f"node at {far} cannot be reached: Connection refused", "n3"),
    ]
    screen = Console(width=80, file=io.StringIO())
    with screen.capture() as capture:
        screen.print(cluster_view(told))
    shown = capture.get()
    assert "\u2026" not in shown
    rows = [line.split() for line in shown.splitlines() if str(far) in line]
    assert rows[0] == ["n1", str(far), "cut", "off", "1", "of", "2", "66%", "3", "12.3M", "0"]
    assert rows[1][2] == "forgotten"
    assert rows[2] == ["n3", str(far), "silent"]
    assert shown.startswith("epoch 120 ")
    assert "n1 knows no layout yet, and is still at epoch 1\n" in shown
    assert "n3 cannot be reached: Connection refused" in shown


def test_ring_shares_and_moves(kv: Kv, nodes: list[FakeNode]) -> None:
    document = json.loads(kv("ring", "--key", "k", "--json").out)
    assert document["moving"] is False
    assert [round(node["share"], 3) for node in document["nodes"].values()] == [0.333] * 3
    assert sorted(document["key"]["replicas"][0]) == ["n1", "n2", "n3"]
    assert 0.1 < document["one_more_node_would_move"] < 0.4
    assert nodes[0].layout is not None
    layout = nodes[0].layout
    nodes[0].layout = Layout(
        2, layout.owners, 3, layout.vnodes, layout.voters, (*layout.owners, Member("n4", 9)), BUCKETS
    )
    document = json.loads(kv("ring", "--json").out)
    assert document["moving"] is True
    newcomer = document["nodes"]["n4"]
    assert (newcomer["address"], newcomer["share"]) == ("", 0.0)
    assert newcomer["next_share"] == pytest.approx(document["moves"])
    assert "# buckets: carts/ (3 copies, siblings), visits/ (3 copies, counter)" in kv("ring").out


def test_join_sends_name_and_instance(kv: Kv, nodes: list[FakeNode]) -> None:
    nodes[2].answer = lambda request: Report(request.id, STATUS | {"node": "n9", "birth": 88})
    address = str(nodes[2].address)
    said = kv("join", address, answer=Done(1, "n9 is an owner"))
    assert said == Answer(0, "n9 is an owner\n", "")
    assert nodes[0].asked == [Admin("join", {"node": "n9", "birth": "88", "address": address})]
    nodes[0].asked.clear()
    assert kv("replace", "n3", address).status == 0
    expected = {"node": "n3", "by": "n9", "birth": "88", "address": address}
    assert nodes[0].asked == [Admin("replace", expected)]


def test_repair_and_scrub_all_nodes(kv: Kv, nodes: list[FakeNode]) -> None:
    for node in nodes[:2]:
        node.answer = lambda request: Done(request.id, "nothing differed")
    said = kv("repair", "--all")
    assert said.status == 1
    assert [line.split("\t")[1] for line in said.out.splitlines()] == [
        "nothing differed",
        "nothing differed",
        "unavailable: as it is",
    ]
    assert nodes[1].asked == [Admin("repair", {})]
    assert kv("scrub").out == f"{nodes[0].address}\tnothing differed\n"


@pytest.mark.slow
def test_bench_reports_rates(kv: Kv, nodes: list[FakeNode]) -> None:
    for node in nodes:
        node.answer = lambda request: (
            Found(request.id, b"") if isinstance(request.body, Get) else Done(request.id)
        )
    words = ["bench", "--seconds", "2", "--clients", "4", "--mix", "put:1,get:3", "--level", "quorum"]
    document = json.loads(kv(*words, "--json").out)
    puts, gets = document["asked"]["put"], document["asked"]["get"]
    assert 1.5 < gets["per_second"] / puts["per_second"] < 6
    assert 0 < puts["p50_ms"] <= puts["p99_ms"] <= puts["max_ms"]
    assert puts["failed"] == {}
    table = kv(*words)
    assert table.out.splitlines()[0].split("\t")[:2] == ["asked", "ops/s"]
