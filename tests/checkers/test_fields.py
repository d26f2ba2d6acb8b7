"""Fields with other names: they are recognized, mapped, refused or named, and never dropped in silence."""

import json

import pytest

from stormcellar.checkers.formats import read_history, to_edn
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.models import ILLEGAL, Model
from stormcellar.checkers.verdict import Status
from stormcellar.errors import InvalidInput
from stormcellar.harness.one_run.analysis.check import check
from tests.checkers.test_revisions import Server, put, ranged, record, served
from tests.checkers.test_unknown_outcomes import timed_out_creates

VALID, INVALID = Status.VALID, Status.INVALID


@pytest.fixture
def judge(tmp_path):
    def judge(text, **options):
        (tmp_path / "h").write_text(text)
        return check(tmp_path / "h", **options)

    return judge


def calls(*exchanges):
    """Porcupine's records of calls that follow one another."""
    return lines(record(0, *each, 10 * n, 10 * n + 5) for n, each in enumerate(exchanges))


def lines(objects):
    return "".join(json.dumps(each) + "\n" for each in objects)


def two_puts_and_get(read, kind="Type", key="Key", value="Value", codes=("put", "get"), of_put=None):
    puts = [({kind: codes[0], key: "a", value: each}, of_put or {}) for each in (0, 1)]
    return calls(*puts, ({kind: codes[1], key: "a"}, {value: read}))


@pytest.mark.parametrize(
    ("names", "field"),
    [
        ({"value": "Val"}, None),
        ({"kind": "op", "key": "k", "value": "data", "codes": ("PUT", "Get")}, None),
        ({"of_put": {"Value": "", "Err": "OK", "Exists": False}}, None),
        ({"kind": "Op", "codes": (1, 0)}, {"Op:0": "get", "Op:1": "put"}),
        ({"key": "Path"}, {"path": "key"}),
        ({"value": "Blob"}, {"Blob": "value"}),
        ({"kind": "Verb"}, {"Verb": "type"}),
        ({"of_put": {"Term": 3}}, {"Term": "ignore"}),
        ({"of_put": {"Ok": False}}, {"put.Ok": "ignore"}),
    ],
    ids=str,
)
def test_names_in_calls(judge, names, field):
    assert judge(two_puts_and_get(1, **names), field=field).status is VALID
    assert judge(two_puts_and_get(0, **names), field=field).status is INVALID
    if field:
        with pytest.raises(HistoryError, match=r"line 1: .*--field"):
            judge(two_puts_and_get(1, **names))


@pytest.mark.parametrize("output", [{"Err": "timeout"}, {"err": {}}, {"Unknown": True}, {"Persisted": True}])
@pytest.mark.parametrize("read", ["1", "2"])
def test_unknown_outcome_of_call(judge, output, read):
    first, second = ({"Type": "put", "Key": "a", "Value": each} for each in "12")
    get = {"Type": "get", "Key": "a"}
    assert judge(calls((first, {}), (second, output), (get, {"Value": read}))).status is VALID


@pytest.mark.parametrize("output", [{"Err": "ErrNoKey"}, {"Value": 1, "Found": False}, 0, {"Value": 0}])
def test_missed_write_without_key(judge, output):
    assert judge(calls(({"Op": "write", "Val": 1}, {}), ({"Op": "read"}, output))).status is INVALID
    assert judge(calls(({"Op": "write", "Val": 0}, {}), ({"Op": "read"}, 0))).status is VALID


@pytest.mark.parametrize(
    ("swapped", "read", "status"), [(True, 2, VALID), (False, 1, VALID), (False, 2, INVALID)]
)
def test_cas_in_calls(judge, swapped, read, status):
    cas = {"Op": "cas", "Old": 1 if swapped else 3, "New": 2}
    text = calls(({"Op": "write", "Value": 3}, {}), ({"Op": "write", "Value": 1}, {}), (cas, {"Ok": swapped}))
    text += lines([record(1, {"Op": "read"}, {"Value": read}, 50, 55)])
    assert judge(text).status is status


class Swap(Model):
    operations, initial = frozenset({"swap"}), 0

    def step(self, held, f, request, answer):
        return request["To"] if answer == {"Was": held, "Ok": True} else ILLEGAL


class MergedSwap(Swap):
    def step(self, held, f, value):
        return value["To"] if value["Answer"]["Was"] == held else ILLEGAL


@pytest.mark.parametrize("model", [Swap, MergedSwap])
@pytest.mark.parametrize(("was", "status"), [(1, VALID), (0, INVALID)])
def test_own_model_gets_all_fields(judge, model, was, status):
    swaps = [({"Type": "swap", "Kind": "x", "To": 1}, {"Was": each, "Ok": True}) for each in (0, was)]
    assert judge(calls(*swaps), model=model).status is status


@pytest.mark.parametrize(
    "text",
    [
        two_puts_and_get(0).replace("\n", "\nnull\n", 1),
        "[" + two_puts_and_get(0).replace("\n", ",\n", 2).rpartition(",\n")[0],
        two_puts_and_get(1).replace('"Call"', '"Error": "late", "Call"'),
        calls(({"Op": "cas", "Old": 1, "New": 2}, {"Value": 7})),
        '[[{"events": [{"Write": {"variable": 0, "version": 1}}], "aborted": false}]]',
        "0\t:invoke\t:read\tnil\n0\t:info\t:read\tnil\tlate\n1\t:ok\t(read)\t3\n",
        '{:process 0, :type :invoke, :f :write, :value {1 2, "1" 3}}\n',
    ],
)
def test_unreadable_part_is_refused(judge, text):
    with pytest.raises(HistoryError):
        judge(text)


def events(form, **names):
    """A write and a read of nothing, with further fields."""
    both = [
        {"process": 0, "type": kind, "f": f, **names} for f in ("write", "read") for kind in ("invoke", "ok")
    ]
    both[3] |= dict.fromkeys(names)
    if form == "json":
        return lines(both)
    text = "".join(
        " ".join(["{", *(f":{k} {json.dumps(v)}," for k, v in each.items()), "}\n"]) for each in both
    )
    text = text.replace("null", "nil").replace("{ ", "{").replace(", }", "}")
    return text if form == "edn" else f"[{text}]"


@pytest.mark.parametrize("form", ["json", "edn", "edn vector"])
def test_names_in_events(judge, form):
    with pytest.raises(HistoryError, match="--field val=value"):
        judge(events(form, val=1))
    assert judge(events(form, val=1), field={"val": "value"}).status is INVALID
    assert judge(events(form, value=1, shard=2)).details["unused_fields"] == ["shard"]
    assert "unused_fields" not in judge(events(form, value=1, shard=2), field={"shard": "ignore"}).details
    assert "times that are not numbers" in judge(events(form, value=1, time="noon")).summary


@pytest.mark.parametrize(
    ("text", "field"),
    [
        (events("json", value=1), {"a": "found"}),
        (two_puts_and_get(1), {"a": "node"}),
        ("w 1 5\n", {"a": "ignore"}),
    ],
)
def test_wrong_role_is_refused(judge, text, field):
    with pytest.raises(InvalidInput, match="--field"):
        judge(text, field=field)


def edn(*operations):
    """Each operation is an f, a request, a type and the rest of the completion."""
    return "".join(
        f"{{:process 0, :type :invoke, :f :{f}, :value {request}}}\n"
        f"{{:process 0, :type :{kind}, :f :{f}, :value {rest}}}\n"
        for f, request, kind, rest in operations
    )


@pytest.mark.parametrize("around", ["{}", "[{}]"])
@pytest.mark.parametrize(("read", "status"), [("{1 2}", VALID), ('{"1" 2}', INVALID)])
def test_kinds_of_map_keys(judge, tmp_path, around, read, status):
    text = around.format(edn(("write", "{1 2}", "ok", "{1 2}"), ("read", "nil", "ok", read)))
    assert judge(text).status is status
    assert judge(to_edn(read_history(tmp_path / "h"))).status is status


@pytest.mark.parametrize("checker", [None, "counter", "monotonic"])
def test_untouched_counter_reads_nil(judge, checker):
    nil, add, five = ("read", "nil", "ok", "nil"), ("add", 5, "ok", 5), ("read", "nil", "ok", 5)
    assert judge(edn(nil, add, five), checker=checker).status is VALID
    assert judge(edn(add, five, nil), checker=checker).status is INVALID


@pytest.mark.parametrize(("error", "status"), [(":precondition-failed", VALID), (":timeout", Status.VACUOUS)])
def test_cas_error_with_text(judge, error, status):
    cas = ("cas", "[1 3]", "fail", f'[1 3], :error [{error} "1 expected"]')
    assert judge(edn(("write", 1, "ok", 1), ("write", 2, "ok", 2), cas)).status is status


def test_count_is_no_value(judge):
    records = served(put("a", "0"), ranged("a"))
    records[1]["Output"] = Server().answer(ranged("a"))
    verdict = judge(lines(records))
    assert verdict.status is INVALID
    assert "as text" not in verdict.summary


@pytest.mark.parametrize("wrong", [{"Count": 3}, {"KVs": []}])
def test_wrong_count_of_range(judge, wrong):
    records = served(put("a", "0"), put("b", "0"), ranged("a", "z", 1))
    assert judge(lines(records)).status is VALID
    records[2]["Output"]["Range"] |= wrong
    assert judge(lines(records)).status is INVALID


def test_unknown_field_of_etcd(judge):
    records = served(put("a", "0", 0))
    records[0]["Input"]["Txn"]["Conditions"][0]["ExpectedValue"] = "x"
    assert judge(lines(records)).details["unused_fields"] == ["ExpectedValue"]


def test_seen_writes_count_as_successes(judge):
    records = timed_out_creates(30)
    refused = {"Txn": {"Failure": True, "Results": [{"KVs": []}]}, "Revision": 28}
    records.append(record(99, put("0", "0", 5), refused, 700, 701))
    assert judge(lines(records)).status is VALID
    assert judge(lines(records), min_ok=0.99).status is Status.VACUOUS


def report(folder, records):
    for number, each in enumerate(records):
        (folder / f"client-{number}").mkdir()
        (folder / f"client-{number}" / "operations.json").write_text(json.dumps(each, indent=1))
    (folder / "client-9").mkdir()
    (folder / "client-9" / "watch.json").write_text("{}")
    return sorted(folder.glob("*/operations.json"))


@pytest.mark.parametrize("is_stale", [False, True])
def test_report_is_one_history(tmp_path, is_stale):
    records = served(put("a", "1"), ranged("a"))
    if is_stale:
        records[1]["Output"] = Server().answer(ranged("a"))
    files = report(tmp_path, records)
    for given in (tmp_path, files, sorted(tmp_path.iterdir())):
        assert check(given).status is (INVALID if is_stale else VALID)
    assert "watch.json" in check(tmp_path).summary
    assert "other clients" in check(files[1]).summary


def test_report_explains_all_revisions(tmp_path):
    report(tmp_path, served(put("a", "1"), ranged("a"))[1:])
    verdict = check(tmp_path)
    assert verdict.status is INVALID
    assert "--model etcd-some-clients" in verdict.summary
