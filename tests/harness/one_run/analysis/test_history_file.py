"""`FileCheck` on small files as other tools write them."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.formats import read_history
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.registry import OF_REGISTERS
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.one_run.analysis.history_file import FileCheck, as_option, initial_value


def edn(*operations: str) -> str:
    """Operations of one process, each `f request answer`."""
    lines = []
    for operation in operations:
        f, request, answer = operation.split(" ", 2)
        lines += [
            f"{{:process 0 :type {kind} :f :{f} :value {value}}}\n"
            for kind, value in ((":invoke", request), (":ok", answer))
        ]
    return "".join(lines)


def judged(folder: Path, text: str, **options: Any) -> Verdict:
    (folder / "h").write_text(text)
    return FileCheck(**options).run(str(folder / "h"))


@pytest.mark.parametrize(
    ("operations", "checker", "status"),
    [
        (["enqueue 1 1", "drain nil [1]"], "queue", Status.VALID),
        (["enqueue 1 1", "drain nil []"], "queue", Status.INVALID),
        (["generate nil 1", "generate nil 1"], "unique-ids", Status.INVALID),
        (["broadcast 7 7", "read nil [7]"], "broadcast", Status.VALID),
        (["broadcast 7 7", "read nil []"], "broadcast", Status.INVALID),
        (["broadcast 7 7", "read nil [7]", "copies nil {:n1,[7]}"], "broadcast", Status.VALID),
        (["broadcast 7 7", "read nil [7]", "copies nil {:n1,[7],:n2,[]}"], "copies", Status.INVALID),
        (["increment nil nil", "read nil 1", "read nil 1"], "monotonic", Status.VALID),
        (["increment 5 5", "increment 3 3", "read nil 8"], "counter", Status.VALID),
        (["increment 5 nil", "increment 3 nil", "read nil 5"], "counter", Status.INVALID),
        (["increment 5 5", "increment 3 8", "read nil 7"], "monotonic", Status.INVALID),
        (["increment nil nil", "decrement 3 3", "read nil -2"], "counter", Status.VALID),
        (["increment 5 5", "decrement 3 2", "read nil 2"], "counter", Status.VALID),
        (["increment 5 5", "decrement 3 1", "read nil 2"], "got 1", Status.INVALID),
        (["add 5 5", "copies nil {:n1,5,:n2,5}"], "counter-at-end", Status.VALID),
        (["add 5 5", "copies nil {:n1,5,:n2,4}"], "counter-at-end", Status.INVALID),
        (["send [[:send,1,7]] [[:send,1,[0,7]]]"], "streams", Status.UNKNOWN),
        (["poll [[:poll]] [[:poll,{1,[[0,7]]}]]"], "streams", Status.VACUOUS),
        (["read nil {0,0.1M,1,0.2M}", "transfer 9 9", "read nil {0,0M,1,0.3M}"], "bank", Status.VALID),
        (["read nil {0,0.1M,1,0.2M}", "transfer 9 9", "read nil {0,0M,1,0.31M}"], "bank", Status.INVALID),
        (["write 1 1", "delete nil nil", "read nil nil"], "register", Status.VALID),
        (["write 1 1", "delete nil nil", "read nil 1"], "delete", Status.INVALID),
        (["put 1 1", "read nil 1", "delete nil nil", "read nil nil"], "register", Status.VALID),
        (["write 1 1", "get nil 2"], "2", Status.INVALID),
        (["cas [nil,1] [nil,1]", "delete nil nil", "read nil nil"], "cas-register", Status.VALID),
        (["add 1 1", "read nil 1", "copies nil {:n1,1}"], "counter-at-end", Status.VALID),
        (["write 1 1", "read nil 1", "copies nil {:n1,1}"], "convergence", Status.VALID),
        (["add 1 1", 'read nil {"items",[1]}'], "carts", Status.VALID),
        (["read [[:r,1,nil]] [[:r,1,nil]]"], "serializable", Status.VALID),
        (["txn [[:append,:a,1],[:r,:a,nil]] [[:append,:a,1],[:r,:a,[1]]]"], "serializable", Status.VALID),
        (["read nil {0,5}", "transfer {:amount,5} nil", "read nil {0,6}"], "bank", Status.INVALID),
        (["read nil {0,5,1,0}", "transfer 9 9", "read nil {0,-4,1,9}"], "bank-overdrafts", Status.INVALID),
        (["add 1 1", "add 1 1"], "counter", Status.VALID),
        (["add 1 1", "read nil 1"], "counter", Status.VALID),
        (["add 1 1", "read nil [1]"], "set", Status.VALID),
    ],
)
def test_checker_chosen_by_operations(
    tmp_path: Path, operations: list[str], checker: str, status: Status
) -> None:
    verdict = judged(tmp_path, edn(*operations))
    assert verdict.status is status
    assert checker in verdict.summary


@pytest.mark.parametrize(
    ("operations", "named"),
    [
        (["read nil {0,10}"], "--model"),
        (["range 1 1"], "etcd"),
        (["txn [[:w,:a,1]] [[:w,:a,2]]"], "event 1"),
        (["txn [[:append,:a,1]] [[:append,:a]]"], "event 0"),
        (["write 1 1", "read nil [1]"], "--model set"),
        (["fly 1 1"], "fly"),
    ],
)
def test_history_without_fitting_checker(tmp_path: Path, operations: list[str], named: str) -> None:
    with pytest.raises(HistoryError, match=named):
        judged(tmp_path, edn(*operations))


LOST_UPDATE = """{:process 0 :type :invoke :f :txn :value [[:r :x nil] [:append :x 1]]}
{:process 1 :type :invoke :f :txn :value [[:r :x nil] [:append :x 2]]}
{:process 0 :type :ok :f :txn :value [[:r :x nil] [:append :x 1]]}
{:process 1 :type :ok :f :txn :value [[:r :x nil] [:append :x 2]]}
{:process 0 :type :invoke :f :txn :value [[:r :x nil]]}
{:process 0 :type :ok :f :txn :value [[:r :x [1 2]]]}
"""


@pytest.mark.parametrize(
    ("expect", "status"),
    [
        (None, Status.INVALID),
        ("serializable", Status.INVALID),
        ("snapshot-isolation", Status.INVALID),
        ("strong-read-committed", Status.VALID),
        ("causal", Status.VALID),
        ("linearizable", Status.INVALID),
    ],
)
def test_isolation_models_of_transactions(tmp_path: Path, expect: str | None, status: Status) -> None:
    verdict = judged(tmp_path, LOST_UPDATE, expect=expect)
    assert verdict.status is status
    assert verdict.details["holds"] == ["strong-causal"]
    assert verdict.details["anomalies"] == {"lost-update": 1}


@pytest.mark.parametrize("expect", [None, "serializable", "read-committed"])
def test_append_that_was_lost(tmp_path: Path, expect: str | None) -> None:
    appends = [f"txn [[:append,:x,{value}]] [[:append,:x,{value}]]" for value in (1, 2)]
    verdict = judged(tmp_path, edn(*appends, "txn [[:r,:x,nil]] [[:r,:x,[2]]]"), expect=expect)
    assert (verdict.status, verdict.details["anomaly"]) == (Status.INVALID, "lost-write")
    assert [each["value"] for each in verdict.details["lost"]] == [1]
    stale = judged(tmp_path, edn(*appends, "txn [[:r,:x,nil]] [[:r,:x,[1]]]"), expect="serializable")
    assert stale.status is Status.VALID


def test_transactions_that_repeat_values(tmp_path: Path) -> None:
    """A search for an order does not need different values."""
    text = edn("txn [[:w,:a,1]] [[:w,:a,1]]", "txn [[:w,:a,1]] [[:w,:a,1]]", "txn [[:r,:a,nil]] [[:r,:a,1]]")
    assert judged(tmp_path, text).status is Status.VALID
    assert judged(tmp_path, text, expect="serializable").status is Status.VALID
    with pytest.raises(HistoryError, match="twice"):
        judged(tmp_path, text, expect="snapshot-isolation")


def test_drawings_of_transactions(tmp_path: Path) -> None:
    page, picture = tmp_path / "a.html", tmp_path / "a.svg"
    judged(tmp_path, LOST_UPDATE, html=page, svg=picture)
    assert picture.read_text().count('class="dependency"') == 2
    assert "data:image/svg+xml" in page.read_text()


def test_drawing_needs_linearizability(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="queue"):
        judged(tmp_path, edn("enqueue 1 1", "drain nil [1]"), html=tmp_path / "x.html")


def test_initial_value_named_and_accepted(tmp_path: Path) -> None:
    text = edn("read nil 0", "write 1 1", "read nil 1")
    verdict = judged(tmp_path, text)
    assert verdict.status is Status.INVALID
    assert verdict.details["valid_with_initial"] == 0
    assert "--initial 0" in verdict.summary
    assert judged(tmp_path, text, initial=0).status is Status.VALID
    assert judged(tmp_path, text, initial=2).status is Status.INVALID


@pytest.mark.parametrize("checker", sorted(OF_REGISTERS - {"lost-updates"}))
def test_initial_value_of_weak_checkers(tmp_path: Path, checker: str) -> None:
    text = edn("read nil 0", "write 1 1")
    assert judged(tmp_path, text, checker=checker).status is Status.INVALID
    assert judged(tmp_path, text, checker=checker, initial=0).status is Status.VALID


@pytest.mark.parametrize(
    "operations",
    [
        ["get nil 7", "put 1 1", "get nil 1"],
        ["cas [7,1] [7,1]"],
        ["add 5 5", "read nil 12", "add 1 1", "read nil 13"],
        ["fetch-and-increment nil 7", "fetch-and-increment nil 8"],
        ["txn [[:r,:a,nil]] [[:r,:a,7]]", "txn [[:w,:a,1],[:r,:b,nil]] [[:w,:a,1],[:r,:b,7]]"],
    ],
)
def test_initial_value_of_each_model(tmp_path: Path, operations: list[str]) -> None:
    text = edn(*operations)
    assert judged(tmp_path, text).details["valid_with_initial"] == 7
    assert judged(tmp_path, text, initial=7).status is Status.VALID


def test_no_initial_value_would_help(tmp_path: Path) -> None:
    for operations in (["write 1 1", "read nil 0"], ["read nil 0", "write 1 1", "read nil 0"]):
        assert "valid_with_initial" not in judged(tmp_path, edn(*operations)).details


@pytest.mark.parametrize("value", [0, None, "a", "0", "a b", [1, "x"], {"a": True}])
def test_initial_value_as_option(value: Any) -> None:
    (word,) = shlex.split(as_option(value))
    assert initial_value(word) == value


def test_nil_reads_as_unknown(tmp_path: Path) -> None:
    text = edn("write 1 1", "read nil nil")
    verdict = judged(tmp_path, text)
    assert verdict.status is Status.INVALID
    assert "--nil-reads unknown" in verdict.summary
    assert judged(tmp_path, text, nil_is_unknown=True).status is Status.VALID
    assert "--nil-reads" not in judged(tmp_path, text + edn("read nil 2")).summary


def test_thin_air_read_of_transaction(tmp_path: Path) -> None:
    """Elle's keys begin as nil, Knossos' registers as anything."""
    assert judged(tmp_path, edn("txn [[:r,:a,nil]] [[:r,:a,99]]")).status is Status.INVALID
    assert judged(tmp_path, edn("txn [[:read,:a,nil]] [[:read,:a,99]]")).status is Status.VALID


@pytest.mark.parametrize(("written", "read"), [("1", '"1"'), ('"a"', ":a"), ("true", '"true"')])
def test_value_read_as_another_kind(tmp_path: Path, written: str, read: str) -> None:
    verdict = judged(tmp_path, edn(f"write {written} {written}", f"read nil {read}"))
    assert verdict.status is Status.INVALID
    assert "was written as" in verdict.summary


@pytest.mark.parametrize(
    "f", ["read", "write", "add", "acquire", "enqueue", "generate", "drain", "broadcast"]
)
def test_only_kind_never_succeeded(tmp_path: Path, f: str) -> None:
    text = edn(f"{f} 1 1").replace(":type :ok", ":type :fail")
    assert judged(tmp_path, text).status is Status.VACUOUS


def test_independent_keys_recognised(tmp_path: Path) -> None:
    text = edn("write [1,5] [1,5]", "read [2,nil] [2,nil]")
    verdict = judged(tmp_path, text)
    assert verdict.status is Status.VALID
    assert "[2 nil]" in verdict.details["independent"]
    assert judged(tmp_path, text, independent=False).status is Status.INVALID


def test_writes_to_set(tmp_path: Path) -> None:
    text = edn("write 1 1", "write 2 2", "read nil #{2}")
    assert judged(tmp_path, text, model="set").status is Status.INVALID


@pytest.mark.parametrize(
    ("kinds", "status"),
    [(["info"], Status.VALID), (["info", "fail"], Status.VACUOUS), (["fail"], Status.VACUOUS)],
)
def test_unknown_outcomes_may_be_successes(tmp_path: Path, kinds: list[str], status: Status) -> None:
    writes = [
        edn("write 1 1").replace(":ok", f":{kind}").replace("0", str(at)) for at, kind in enumerate(kinds)
    ]
    assert judged(tmp_path, "".join(writes) + edn("read nil nil").replace("0", "9")).status is status


def test_history_without_any_answer(tmp_path: Path) -> None:
    unanswered = edn("write 1 1", "read nil nil").replace(":ok", ":info")
    assert judged(tmp_path, unanswered).status is Status.VACUOUS


@pytest.mark.parametrize(
    ("operations", "option", "name"),
    [
        (["add 1 1", "read nil 0", "read nil 1"], "checker", "counter-at-end"),
        (["add 1 1", "read nil []", "read nil [1]"], "checker", "set-full-eventual"),
        (["enqueue 1 1", "enqueue 2 2", "dequeue nil 2", "dequeue nil 1"], "model", "unordered-queue"),
        (["acquire nil :a", "acquire nil :a"], "model", "reentrant-mutex"),
        (["acquire :a :a", "acquire :a :a"], "model", "reentrant-mutex"),
    ],
)
def test_fitting_option_is_named(tmp_path: Path, operations: list[str], option: str, name: str) -> None:
    verdict = judged(tmp_path, edn(*operations))
    assert verdict.status is Status.INVALID
    assert f"--{option} {name}" in verdict.summary
    assert judged(tmp_path, edn(*operations), **{option: name}).status is Status.VALID


def test_failed_cas_that_found_expected_value(tmp_path: Path) -> None:
    text = edn("write 1 1") + edn("cas [1,2] [1,2]").replace(":ok", ":fail") + edn("read nil 1")
    verdict = judged(tmp_path, text, failed_cas="observe")
    assert verdict.status is Status.INVALID
    assert verdict.details["valid_with_failed_cas"] == "ignore"
    assert judged(tmp_path, text, failed_cas="ignore").status is Status.VALID


def test_locks_that_exclude_nobody(tmp_path: Path) -> None:
    assert "--model" not in judged(tmp_path, edn("acquire nil :a", "acquire nil :b")).summary


def test_operation_that_weaker_checker_lacks(tmp_path: Path) -> None:
    text = edn("add 1 1", "remove 1 1", "read nil [1]")
    assert judged(tmp_path, text).status is Status.INVALID


@pytest.mark.parametrize("root", ["runs", "store"])
def test_latest_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, root: str) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / root / "latest").mkdir(parents=True)
    (tmp_path / root / "latest" / "history.edn").write_text(edn("write 1 1", "read nil 1"))
    assert FileCheck().run("latest").status is Status.VALID


def test_initial_value_for_other_checkers(tmp_path: Path) -> None:
    text = edn("read nil 0", "write 1 1", "read nil 1")
    assert judged(tmp_path, text, checker="sequential").status is Status.INVALID
    assert judged(tmp_path, text, checker="sequential", initial=0).status is Status.VALID


@pytest.mark.parametrize(("node", "status"), [("", Status.VALID), (',"node":"n1"', Status.VACUOUS)])
def test_refused_cas_without_error(tmp_path: Path, node: str, status: Status) -> None:
    """Only our own clients name the reason."""
    lines = [
        f'{{"process":0,"type":"{kind}","f":"{f}","value":{value}{node}}}\n'
        for kind, f, value in (
            ("invoke", "write", 1), ("ok", "write", 1), ("invoke", "cas", [1, 2]), ("fail", "cas", [1, 2])
        )
    ]  # fmt: skip
    assert judged(tmp_path, "".join(lines)).status is status


STALE = ["txn [[:w,:a,1]] [[:w,:a,1]]", "txn [[:r,:a,nil]] [[:r,:a,nil]]"]
"""In no order that keeps real time."""
HALF_READ = [
    "txn [[:w,:a,1],[:w,:b,1]] [[:w,:a,1],[:w,:b,1]]",
    "txn [[:r,:a,nil],[:r,:b,nil]] [[:r,:a,1],[:r,:b,nil]]",
]
"""In no order at all."""


@pytest.mark.parametrize(
    ("operations", "expect", "status"),
    [
        (STALE, None, Status.INVALID),
        (STALE, "strict-serializable", Status.INVALID),
        (STALE, "serializable", Status.VALID),
        (HALF_READ, "serializable", Status.INVALID),
    ],
)
def test_transactions_at_expected_level(
    tmp_path: Path, operations: list[str], expect: str | None, status: Status
) -> None:
    assert judged(tmp_path, edn(*operations), expect=expect).status is status


def test_expected_level_without_transactions(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="serializable"):
        judged(tmp_path, edn("write 1 1"), expect="serializable")


OLD_READ = ["write 1 1", "write 2 2", "read nil 1"]


@pytest.mark.parametrize("copies", [[], ["copies nil {:n1,2}"]])
@pytest.mark.parametrize(("expect", "status"), [("linearizable", Status.INVALID), ("eventual", Status.VALID)])
def test_registers_at_expected_model(tmp_path: Path, copies: list[str], expect: str, status: Status) -> None:
    assert judged(tmp_path, edn(*OLD_READ, *copies), expect=expect).status is status


def test_expected_model_without_registers(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="causal"):
        judged(tmp_path, edn("enqueue 1 1", "dequeue nil 1"), expect="causal")
    with pytest.raises(HistoryError, match="nil-reads"):
        judged(tmp_path, edn(*OLD_READ), expect="causal", nil_is_unknown=True)


@pytest.mark.parametrize(
    ("grants", "status"),
    [
        (["1", "2"], Status.VALID),  # the clients stopped with the run
        ([{"client": "1", "fence": 1}, {"client": "2", "fence": 2}], Status.VALID),
        ([{"client": "1", "fence": 2}, {"client": "2", "fence": 1}], Status.INVALID),
    ],
)
def test_locks_of_recorded_run(tmp_path: Path, grants: list[Any], status: Status) -> None:
    lines = [
        {"process": process, "type": kind, "f": "acquire", "key": "l", "value": value, "node": "n1"}
        for process, grant in enumerate(grants, 1)
        for kind, value in (("invoke", str(process)), ("ok", grant))
    ]
    assert judged(tmp_path, "\n".join(map(json.dumps, lines))).status is status


def test_few_successes_are_vacuous(tmp_path: Path) -> None:
    failed = "".join(f"{{:process 0 :type {kind} :f :write :value 1}}\n" for kind in (":invoke", ":fail"))
    text = edn("write 1 1", "write 2 2") + failed * 2_000
    assert judged(tmp_path, text).status is Status.VACUOUS
    assert judged(tmp_path, text, min_ok=0.0).status is Status.VALID


def test_merged_logs_of_clients(tmp_path: Path) -> None:
    text = """{"index": 2, "process": 1, "f": "read"}
{"index": 3, "process": 1, "type": "ok", "f": "read", "value": 1}
{"index": 0, "process": 0, "f": "write", "value": 1}
{"index": 1, "process": 0, "type": "ok", "f": "write", "value": 1}
"""
    verdict = judged(tmp_path, text)
    assert verdict.status is Status.VALID
    assert verdict.details["sorted_by"] == "index"
    assert [op.f for op in read_history(tmp_path / "h")] == ["write", "write", "read", "read"]


def test_notes_between_operations_counted(tmp_path: Path) -> None:
    verdict = judged(tmp_path, edn("write 1 1") + "{:type :info, :phase :warm-up}\n" + edn("read nil 1"))
    assert verdict.details["skipped"] == 1


def test_every_key_and_element(tmp_path: Path) -> None:
    keys = "".join(
        f"{{:process 0 :type {kind} :f :{f} :key {key} :value {value}}}\n"
        for key in "abc"
        for f, value in (("write", 1), ("read", 2 if key != "b" else 1))
        for kind in (":invoke", ":ok")
    )
    verdict = judged(tmp_path, keys, every=True)
    assert [part.details["key"] for part in verdict.parts] == ["a", "c"]
    assert all(part.status is Status.INVALID for part in verdict.parts)
    assert judged(tmp_path, keys).parts == ()
    sent = [*(f"enqueue {each} {each}" for each in range(100, 120)), "drain nil []"]
    assert "119" in judged(tmp_path, edn(*sent), every=True).summary
    assert "119" not in judged(tmp_path, edn(*sent)).summary


@pytest.mark.parametrize(
    ("total", "status"), [(None, Status.VALID), (9.5, Status.VALID), (10, Status.INVALID)]
)
def test_expected_total_of_a_bank(tmp_path: Path, total: float | None, status: Status) -> None:
    text = edn("transfer {:amount,1} {:amount,1}", "read nil {0,4.25,1,5.25}")
    assert judged(tmp_path, text, total=total).status is status


def test_total_needs_a_bank(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="--total is for"):
        judged(tmp_path, edn("write 1 1", "read nil 1"), total=10)


@pytest.mark.parametrize(
    ("model", "judged_in_full", "skipped"),
    [
        ("set", ["add 1 1", "contains [1,nil] [1,true]"], ["add 1 1", "contains [1,nil] [1,nil]"]),
        ("set", ["add 1 1", "read nil [1]"], ["add 1 1", "read nil [1,1]"]),
        ("counter", ["add-and-get [1,nil] [1,1]"], ["add-and-get [1,nil] [1,nil]"]),
        ("mutex", ["acquire nil nil", "release nil nil"], ["acquire 1 1", "release 2 2"]),
    ],
)
def test_model_names_what_it_skips(
    tmp_path: Path, model: str, judged_in_full: list[str], skipped: list[str]
) -> None:
    options = {"model": model, "independent": False}
    assert "not_judged" not in judged(tmp_path, edn(*judged_in_full), **options).details
    verdict = judged(tmp_path, edn(*skipped), **options)
    assert f"{verdict.details['not_judged'][0]} are not judged" in verdict.summary
