from __future__ import annotations

import gzip
import json
import math
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.formats import Format, detect_format, encode_line, read_history, to_edn, write_jsonl
from stormcellar.checkers.formats.edn import edn, read_edn
from stormcellar.checkers.history import NEMESIS, HistoryError, Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Status
from tests.support.histories import histories

ROOT = Path(__file__).parents[2]
OK = Op(process=0, type="ok", f="read", value=1)


def written(directory: Path, content: str | bytes) -> Path:
    path = directory / "history"
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


# Reading ----------------------------------------------------------------------------------------------


def test_read_json_lines(tmp_path: Path) -> None:
    path = written(
        tmp_path,
        '{"index":0,"time":5,"process":0,"f":"write","key":"k","value":[1,"a"]}\n\n'
        '{"index":1,"time":9,"process":0,"type":"info","f":"write","key":"k","error":"timeout"}\n',
    )
    assert detect_format(path) is Format.JSONL
    assert read_history(path) == [
        Op(0, 5, 0, "invoke", "write", "k", [1, "a"]),
        Op(1, 9, 0, "info", "write", "k", None, "timeout"),
    ]


VECTOR = """; a comment, with a [bracket
[{:process 0, :type :invoke, :f :cas, :value [1 2], :index 0}
 {:process 1 :type :invoke :f :txn,:value[[:read :x nil][:append "y" #{3 1 2}]]} ; no spaces
 #jepsen.history.Op{:process :nemesis, :type :info, :f :start, :value {:n1 "down"}}
 #_ {:process 9, :type :junk} {:type :fail, :process 0, :f :cas, :error [:not-found "\\"x\\""], :time 77}]
"""


@pytest.mark.parametrize("brackets", ["[]", "()"])
def test_read_edn_vector_or_list(tmp_path: Path, brackets: str) -> None:
    text = VECTOR.strip()
    text = text.replace("\n[{", f"\n{brackets[0]}{{").removesuffix("]") + brackets[1]
    path = written(tmp_path, text)
    assert detect_format(path) is Format.EDN
    assert read_history(path) == [
        Op(0, -1, 0, "invoke", "cas", None, [1, 2]),
        Op(-1, -1, 1, "invoke", "txn", None, [[":read", ":x", None], [":append", "y", [1, 2, 3]]]),
        Op(-1, -1, NEMESIS, "info", "start", None, {":n1": "down"}),
        Op(-1, 77, 0, "fail", "cas", None, None, [":not-found", '"x"']),
    ]


@pytest.mark.parametrize(
    ("written", "level"), [('"one"', "one"), ("null", ""), ("1", "1"), ('":one"', "one")]
)
def test_read_level_as_text(tmp_path: Path, written: str, level: str) -> None:
    path = tmp_path / "history.json"
    path.write_text(f'[{{"process": 0, "f": "read", "level": {written}}}]')
    assert [op.level for op in read_history(path)] == [level]


NAMESPACED = """#:op{:process 0, :type :invoke, :f :write, :value #:a {:x 1, :b/y {:z 2}, :_/w 3, "t" 4}}
#:op{:process 0, :type :ok, :f :write, :value {:x 1}}
{:op/process 1, :op/type :invoke, :op/f :read, :op/value [#:c{:x 5} {:x 6}]}
"""


@pytest.mark.parametrize("text", [NAMESPACED, f"[{NAMESPACED}]"])
def test_read_edn_namespaced_maps(tmp_path: Path, text: str) -> None:
    assert read_history(written(tmp_path, text)) == [
        Op(process=0, f="write", value={":a/x": 1, ":b/y": {":z": 2}, ":w": 3, "t": 4}),
        Op(process=0, type="ok", f="write", value={":x": 1}),
        Op(process=1, f="read", value=[{":c/x": 5}, {":x": 6}]),
    ]


@pytest.mark.parametrize(
    ("number", "same", "others"),
    [
        ("100000000000000000.01M", ["100000000000000000.010M"], ["100000000000000000.02M", "1e17"]),
        ("9007199254740993M", ["9007199254740993", "9007199254740993.0M"], ["9007199254740992.0"]),
        ("0.1M", ["0.1", "0.10M", "1e-1M"], ["0.1000000000000000001M"]),
        ("-5.00M", ["-5", "-5.0", "-0.5e1M"], ["5M"]),
        ("1e5000M", ["10E4999M"], ["1e999999999999M", "1e99999999999999999999M", "##Inf"]),
        ("0e99999M", ["0", "0.0", "-0M"], ["1e-99999M"]),
    ],
)
def test_read_edn_exact_numbers(number: str, same: list[str], others: list[str]) -> None:
    assert {read_edn(number), *map(read_edn, same)} == {read_edn(number)}
    assert read_edn(number) not in [read_edn(other) for other in others]


def test_read_edn_final_reads(tmp_path: Path) -> None:
    path = tmp_path / "h.edn"
    path.write_text(
        "{:process 0, :type :invoke, :f :read, :final? true}\n{:process 0, :type :ok, :f :read}\n"
    )
    history = read_history(path)
    assert [op.final for op in history] == [True, False]
    assert ":final? true" in to_edn(history)


def test_read_edn_line_by_line(tmp_path: Path) -> None:
    path = written(
        tmp_path,
        '{:process 0, :type :invoke, :f :get, :key 7}\n{:process 0 :type :ok :f :get :key 7 :value ""}',
    )
    assert read_history(path) == [
        Op(process=0, f="get", key="7"),
        Op(process=0, type="ok", f="get", key="7", value=""),
    ]


@pytest.mark.parametrize("gap", ["\t", "  "])
def test_read_jepsen_log(tmp_path: Path, gap: str) -> None:
    lines = [
        "4 :invoke :cas [2 4]",
        "3 :invoke :write 0",
        "4 :fail :cas [2 4]",
        "3 :info :write :timed-out",
        ":nemesis :info :start nil",
    ]
    text = "".join(f"INFO  jepsen.util - {line}\n".replace(" :", f"{gap}:") for line in lines)
    path = written(tmp_path, "INFO  jepsen.core - Worker 0 starting\n" + text)
    assert detect_format(path) is Format.LOG
    assert read_history(path) == [
        Op(process=4, f="cas", value=[2, 4]),
        Op(process=3, f="write", value=0),
        Op(process=4, type="fail", f="cas", value=[2, 4]),
        Op(process=3, type="info", f="write", error=":timed-out"),
        Op(process=NEMESIS, type="info", f="start"),
    ]


def test_independent_tuples(tmp_path: Path) -> None:
    path = written(
        tmp_path,
        "{:process 0 :type :invoke :f :read :value [7 nil]}\n{:process :nemesis :type :info :f :kill}\n"
        "{:process 0 :type :ok :f :read :value [7 3]}\n",
    )
    first, _, last = read_history(path, independent=True)
    assert (first.key, first.value, last.key, last.value) == ("7", None, "7", 3)
    with pytest.raises(
        HistoryError, match=r"line 1: an independent operation's value is \[key value\], not 3"
    ):
        read_history(written(tmp_path, "{:process 0 :type :invoke :f :read :value 3}\n"), independent=True)


def test_torn_tail_is_dropped(tmp_path: Path) -> None:
    path = written(tmp_path, encode_line(Op(process=0, f="read")) + encode_line(OK)[:-9])
    told: list[str] = []
    assert read_history(path, allow_torn_tail=True, notice=told.append) == [Op(process=0, f="read")]
    assert told == [f"{path}, line 2: dropped {len(encode_line(OK)) - 9} bytes of a line that was cut off"]
    with pytest.raises(HistoryError, match=r"line 2: this is not JSON .* may have been cut off"):
        read_history(path)


@pytest.mark.parametrize("torn", ["", "\n", "{", '{"proc', '{"process":0,"f":"read"}'])
def test_torn_first_line(tmp_path: Path, torn: str) -> None:
    assert read_history(written(tmp_path, torn), allow_torn_tail=True) == []


# Refusing ---------------------------------------------------------------------------------------------

GOOD_JSON = '{"process":0,"f":"read"}\n'
NESTED = '{"process":0,"type":"ok","f":"read","value":%s}'
GOOD_EDN = "{:process 0 :type :invoke :f :read}\n"
GOOD_LOG = "INFO  jepsen.util - 0\t:invoke\t:read\tnil\n"


@pytest.mark.parametrize(
    ("content", "line", "sentence"),
    [
        ("", 1, "there is no operation in this file"),
        ("hello\n", 1, "neither JSON lines, nor EDN, nor a Jepsen log begins with 'hello"),
        (b"\x7fELF\0\0", 1, "this is binary"),
        (b"\n\xff\xfe garbage", 2, "this is not UTF-8 text"),
        ('[{"process": 0}]', 1, "an operation is an object like .*, not one of process"),
        (GOOD_JSON + '{"process":0,"type":"done","f":"read"}\n', 2, r"not \"done\""),
        (GOOD_JSON + '{"process":0,"type":"ok","f":7}\n', 2, "needs an f like read or write, not 7"),
        (GOOD_JSON + "garbage\n", 2, "not JSON"),
        (GOOD_JSON + '{"process":0,"f":"read","value":[NaN,"\\ud800"]}\n', 2, "not JSON"),
        (GOOD_JSON + GOOD_JSON, 2, "process 0 invokes read while its read is outstanding"),
        (GOOD_JSON + '{"time":3}\n', 2, "not one of time"),
        (GOOD_EDN + "{:process 0 :type :done :f :read}", 2, "not :done"),
        (GOOD_EDN + "{:process 0 :type :ok :f :write}", 2, "process 0 invoked read but completes write"),
        (GOOD_EDN + "garbage", 2, "an operation is a map"),
        (GOOD_EDN + "{:process 0 :type :ok", 2, "the file ends inside a map: it may have been cut off"),
        (GOOD_EDN + '{:process 0 :type :ok :f :read :value "x', 2, "a string is not closed"),
        ("[" + GOOD_EDN, 2, "the file ends inside a vector"),
        ("[" + GOOD_EDN + "]" + GOOD_EDN, 2, "something follows the vector"),
        ("[" + GOOD_EDN + ")", 2, r"'\)' closes nothing"),
        ("[{:process 0 :type :ok ]", 1, "']' closes a map"),
        (GOOD_EDN + "{:value #:op[1 2]}", 2, "#:op must be followed by a map"),
        ("{:process 0 :type}", 1, "a map has a key without a value"),
        ("{:process 0, 1 :invoke, :f :read}\n", 1, "the type of an operation is .*, not nil"),
        ("{:process 1.5 :type :ok :f :read}", 1, "a process is an integer or :nemesis, not 1.5"),
        ("[" * 100, 1, "nested more than 64 deep"),
        (GOOD_LOG + "INFO  jepsen.util - 0\t:done\t:read\tnil\n", 2, "not :done"),
        (GOOD_LOG + "INFO  jepsen.util - 0\t:ok\t:read\t[1\n", 2, "not a whole EDN value"),
        ("0\t:invoke\t[]\tnil\n", 1, "an operation needs an f"),
        ("0\t:invoke\t:read\tnil\ngarbage\n", 2, "this is no operation as Jepsen prints it"),
        ("w(1,5,0,0)\nw(1 2,5,0,0)\n", 2, "a read or write is"),
        ('[{"process":0,"f":"read"},\n', 2, "the file ends inside the array"),
        ('[{"process":0,"f":"read"},\n{"process"', 2, "this is not JSON"),
        (GOOD_JSON + NESTED % ("[" * 200 + "]" * 200), 2, "nested more than 64 deep"),
        (GOOD_JSON + NESTED % ("[" * 9999 + "]" * 9999), 2, "nested more than 64 deep"),
        ("[" + NESTED % ("[" * 9999 + "]" * 9999) + "]", 1, "nested more than 64 deep"),
    ],
)
def test_invalid_files_by_line(tmp_path: Path, content: str | bytes, line: int, sentence: str) -> None:
    path = written(tmp_path, content)
    with pytest.raises(HistoryError, match=rf"^{path}, line {line}: .*{sentence}"):
        read_history(path)


def test_missing_file(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="history: No such file or directory"):
        read_history(tmp_path / "history")


MIB = 1 << 20


@pytest.mark.slow
@pytest.mark.parametrize(
    ("begin", "repeated"),
    [
        ("", "\0"),
        ("", "garbage "),
        (GOOD_JSON, "x"),
        (GOOD_JSON + '{"f":"', "x"),
        (GOOD_EDN, "garbage\n"),
        (GOOD_EDN + '{:process 1 :f "', "x"),
        (GOOD_EDN + "{:process 1 :f ", "x"),
        ("[{:value [", "1 "),
        ("[", "["),
        (GOOD_EDN, ";"),
        ("", "INFO "),
        (GOOD_LOG, "x"),
    ],
)
def test_large_garbage_fails_early(tmp_path: Path, begin: str, repeated: str) -> None:
    path = garbage(tmp_path, begin, repeated)
    began = time.process_time()
    with pytest.raises(HistoryError, match=f"^{path}, line "):
        read_history(path)
    assert time.process_time() - began < 10


@pytest.mark.real
def test_endless_operation_in_bounded_memory(tmp_path: Path) -> None:
    path = garbage(tmp_path, "[{:value [", "1 ")
    program = (
        "import resource, sys; from stormcellar.checkers.formats import read_history\n"
        "resource.setrlimit(resource.RLIMIT_AS, (256 << 20, 256 << 20))\n"
        "try: read_history(sys.argv[1])\n"
        "except Exception as error: print(error)"
    )
    done = subprocess.run([sys.executable, "-c", program, path], capture_output=True, text=True, cwd=ROOT)
    assert done.stdout.strip() == f"{path}, line 1: an operation is larger than 4 MiB"


def garbage(directory: Path, begin: str, repeated: str) -> Path:
    path = directory / "history"
    block = (repeated * MIB)[:MIB].encode()
    with path.open("wb") as file:
        file.write(begin.encode())
        for _ in range(100):
            file.write(block)
    return path


# Round trips ------------------------------------------------------------------------------------------


def values(infinity: bool) -> Any:
    """Any values; JSON has no infinity."""
    return st.recursive(
        st.none()
        | st.booleans()
        | st.integers(-(2**63), 2**63 - 1)
        | st.floats(allow_nan=False, allow_infinity=infinity)
        | st.text()
        | st.sampled_from([":x", ":a/b", ":", "::", ": x", ":a b", ";", "#_", "nil", "\\", '"']),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
        max_leaves=8,
    )


@given(values(infinity=True))
def test_edn_round_trip(value: Any) -> None:
    assert read_edn(edn(value)) == value
    assert read_edn(f"#tag ;x\n {edn(value)} #_ gone ,") == value


@given(
    histories([("read", None), ("write", 1), ("cas", [1, None])], [None, ":x", "a\nb", [1, {"a": 2.5}]], 6),
    st.sampled_from(["jsonl", "edn"]),
)
def test_history_round_trip(tmp_path_factory: pytest.TempPathFactory, events: list[Op], kind: str) -> None:
    path = tmp_path_factory.mktemp("round") / "history"
    if kind == "jsonl":
        write_jsonl(events, path)
    else:
        path.write_text(to_edn(events))
    assert read_history(path, allow_torn_tail=True) == events


def test_all_fields_in_both_formats(tmp_path: Path) -> None:
    events = [
        Op(0, 5, 3, "invoke", "cas", "k", [None, 2.5], node="n1"),
        Op(1, 6, NEMESIS, "info", "kill", None, {"nodes": ["n1"]}),
        Op(2, 9, 3, "fail", "cas", "k", [None, 2.5], "mismatch", "n1", "n2"),
    ]
    write_jsonl(events, tmp_path / "history")
    assert read_history(tmp_path / "history") == events
    (tmp_path / "history").write_text(to_edn(events))
    assert read_history(tmp_path / "history") == events


def test_edn_split_at_any_position(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = VECTOR.replace('"y"', '"y\n ] ; é"')
    path = written(tmp_path, text)
    whole = read_history(path)
    for size in range(1, 60):
        monkeypatch.setattr("stormcellar.checkers.formats.jepsen.PIECE_BYTES", size)
        assert read_history(path) == whole


# Other tools' spellings -------------------------------------------------------------------------------

WRITTEN = [Op(process=0, f="write", value=1), Op(process=0, type="ok", f="write", value=1)]


@pytest.mark.parametrize(
    "content",
    [
        '[{"process":0,"type":"invoke","f":"write","value":1},\n{"process":0,"type":"ok","f":"write","value":1}]',
        '[\n {\n  "process": 0,\n  "f": "write",\n  "value": 1\n },\n {"process":0,"type":"ok",'
        '"f":"write","value":1}\n]\n',
        '{\n  "process": 0,\n  "f": "write",\n  "value": 1\n}\n{\n  "process": 0,\n  "type": "ok",\n'
        '  "f": "write",\n  "value": 1\n}\n',
        '{"process":0,"type":"INVOKE","f":"WRITE","value":1}\n{"process":0,"type":"OK","f":"WRITE","value":1}',
        '{"process":0.0,"type":"Invoke","f":"write","value":1}\n{"process":0,"type":"Ok","f":"write","value":1}',
        "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n",
        "0  :invoke :write 1\n0  :ok     :write 1",
        "INFO [2017-03-31 19:34:47,351] jepsen worker 0 - jepsen.util 0  :invoke :write 1\n"
        "INFO [2017-03-31 19:34:47,351] jepsen worker 0 - jepsen.util 0  :ok :write 1\n",
        "2026-09-27 10:00:00,000{GMT}\tINFO\t[main] jepsen.core: Running test\n {:name 1}\nat a.b(c.clj:7)\n"
        "2026-09-27 10:00:00,000{GMT}\tINFO\t[jepsen worker 0] jepsen.print: 0\t:invoke\t:write\t1\n"
        "2026-09-27 10:00:00,000{GMT}\tINFO\t[jepsen worker 0] jepsen.print: 0\t:ok\t:write\t1\n"
        "2026-09-27 10:00:00,000{GMT}\tINFO\t[main] jepsen.core: {:valid? true,\n :a 1}\n\nEverything!",
        '{:process 0 :type :INVOKE :f :write :value 1 :time 1/3 :at #inst "2026" :by #\'a/b}\n'
        '{:process 0 :type :ok :f :write :value 1 :index nil :x #<Thread a b> :re #"x"}',
    ],
)
def test_files_of_other_tools(tmp_path: Path, content: str) -> None:
    assert read_history(written(tmp_path, content)) == WRITTEN


@pytest.mark.parametrize("gap", ["\n", ",\n"])
def test_json_with_infinite_numbers(tmp_path: Path, gap: str) -> None:
    """As Python's `json` writes them, with characters beyond ASCII escaped."""
    history = [
        {"process": 0, "f": "write", "value": math.inf, "node": "n\U0001f600"},
        {"process": 0, "type": "ok", "f": "write", "value": [-math.inf]},
        {"process": 1, "f": "write", "value": math.nan},
        {"process": 1, "type": "ok", "f": "write", "value": math.nan, "node": "é"},
    ]
    text = gap.join(map(json.dumps, history))
    read = read_history(written(tmp_path, text if gap == "\n" else f"[{text}]"))
    assert [op.value for op in read[:2]] == [math.inf, [-math.inf]]
    assert [op.node for op in read] == ["n\U0001f600", None, None, "é"]
    assert read[2].value is read[3].value
    assert math.isnan(read[2].value)


def test_log_with_value_and_error(tmp_path: Path) -> None:
    content = (
        "0\t:invoke\t:cas\t[1 2]\n0\t:fail\t:cas\t[1 2]\t:timeout\n"
        '0\t:invoke\t:write\t"a b"\n0\t:info\t:write\t"a b"\tCan\'t connect:\n ERROR jepsen.db: no\nat "\n\n'
        "0\t:invoke\tnil\t[[:r 1 nil]]\n:nemesis\t:info\t[:db :kill]\t:healed\n"
    )
    assert read_history(written(tmp_path, content)) == [
        Op(process=0, f="cas", value=[1, 2]),
        Op(process=0, type="fail", f="cas", value=[1, 2], error=":timeout"),
        Op(process=0, f="write", value="a b"),
        Op(process=0, type="info", f="write", value="a b", error="Can't connect:"),
        Op(process=0, f="txn", value=[[":r", 1, None]]),
        Op(process=NEMESIS, type="info", f="kill", value=":healed"),
    ]


@pytest.mark.parametrize(
    ("error", "shows_value"),
    [
        ("", True),
        ("\t:mismatch", True),
        ('\t[:precondition-failed "expected 1, had 2"]', True),
        ("\t:timeout", False),
        ("\tConnection refused", False),
    ],
)
def test_failed_cas_by_reason(tmp_path: Path, error: str, shows_value: bool) -> None:
    content = f"0\t:invoke\t:cas\t[1 2]\n0\t:fail\t:cas\t[1 2]{error}\n"
    path = written(tmp_path, f"0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n{content}")
    verdict = Linearizable(CasRegister(), failed_cas=detect_format(path).failed_cas).check(read_history(path))
    assert (verdict.status is Status.INVALID) == shows_value


def test_operations_without_process(tmp_path: Path) -> None:
    content = "{:type :invoke :f :read}{:type :invoke :f :write :value 1}{:type :invoke :f :write :value 2}"
    history = read_history(written(tmp_path, content + "{:type :ok :f :write :value 1}{:type :ok :f :read}"))
    assert [(op.process, op.f) for op in history[3:]] == [("unnamed-2", "write"), ("unnamed-1", "read")]
    with pytest.raises(HistoryError, match="cannot be distinguished"):
        read_history(written(tmp_path, "{:type :invoke :f :read}{:type :invoke :f :read}"))


READ = [Op(process=0, f="read"), Op(process=0, type="ok", f="read")]


@pytest.mark.parametrize(
    "note",
    [
        {"type": "info", "event": "phase", "phase": "warm-up"},
        {"type": "heartbeat", "time": 5},
        {"phase": {"name": "warm-up"}},
        {"type": "info", "process": None, "f": None, "value": "the faults begin"},
    ],
)
def test_notes_between_operations(tmp_path: Path, note: dict[str, Any]) -> None:
    events = [
        note,
        {"type": "invoke"} | msgspec.to_builtins(READ[0]),
        note,
        msgspec.to_builtins(READ[1]),
        note,
    ]
    for text in (
        "\n".join(map(json.dumps, events)),
        json.dumps(events),
        "\n".join(edn({f":{name}": value for name, value in each.items()}) for each in events),
    ):
        assert read_history(written(tmp_path, text)) == READ
    with pytest.raises(HistoryError, match="nothing in this file is an operation"):
        read_history(written(tmp_path, json.dumps(note)))


def test_unknown_result_is_no_note(tmp_path: Path) -> None:
    text = "{:type :invoke :value [[:r 1 nil]]}{:type :info :error :timeout :time 5}"
    assert [op.type for op in read_history(written(tmp_path, text))] == ["invoke", "info"]


def test_zero_byte_in_text(tmp_path: Path) -> None:
    """Earlier versions of `to_edn` wrote it without an escape."""
    path = written(tmp_path, '{:process 0 :type :invoke :f :write :value "a\0b"}\n')
    assert read_history(path) == [Op(process=0, f="write", value="a\0b")]


def test_odd_values_in_needless_fields(tmp_path: Path) -> None:
    content = (
        "{:process 0 :type :invoke :f :read :time :never :index #object[Foo 0x1f]}\n"
        '{:process 0 :type :ok :f :read :value 1/3 :error #object[java.lang.Thread 0x1f "Thread[main]"]}\n'
        "{:process :nemesis :type :info :f [:storage :kill] :value 10.0.0.1}"
    )
    assert read_history(written(tmp_path, content)) == [
        Op(process=0, f="read"),
        Op(process=0, type="ok", f="read", value="1/3", error=["java.lang.Thread", 31, "Thread[main]"]),
        Op(process=NEMESIS, type="info", f="kill", value="10.0.0.1"),
    ]


CALLS = (
    '{"ClientId":1,"Input":{"Type":"put","Key":"a","Value":"1"},"Call":10,"Output":{"Error":""},"Return":20}\n'
    '{"ClientId":2,"Input":{"Type":"get","Key":"a"},"Call":20,"Output":{"Value":"1"},"Return":30}\n'
    '{"ClientId":2,"Input":{"Type":"put","Key":"a","Value":"2"},"Call":30,"Output":{"Error":"late"},"Return":40}\n'
    '{"ClientId":3,"Input":{"Type":"range","Txn":null,"Range":{"Limit":9}},"Call":5}\n'
)


def as_array(lines: str) -> str:
    return json.dumps([json.loads(line) for line in lines.splitlines()], indent=1)


@pytest.mark.parametrize("content", [CALLS, as_array(CALLS), CALLS.replace("20", "20.0")])
def test_call_and_return_in_one_object(tmp_path: Path, content: str) -> None:
    history = read_history(written(tmp_path, content))
    assert [(op.time, op.process, op.type, op.f, op.key, op.value) for op in history] == [
        (5, 3, "invoke", "range", None, {"Range": {"Limit": 9}}),
        (10, 1, "invoke", "put", "a", "1"),
        (20, 2, "invoke", "get", "a", None),
        (20, 1, "ok", "put", "a", None),
        (30, "2/3", "invoke", "put", "a", "2"),
        (30, 2, "ok", "get", "a", "1"),
        (40, "2/3", "info", "put", "a", "2"),
    ]


@pytest.mark.parametrize(
    ("content", "beginning"),
    [
        ("w 1 5\n=====\nr 1 5\n-----\nr 1 5\nr 2 0\n", 0),
        ("r(1,5,1,1)\nw(1,5,0,0)\nr(1,5,1,2)\nr(2,0,1,2)\nw(3,3,0,-1)\n", None),
        ("# setup\n\nw (1, 5, 0, 0) # first\nr(1, 5, 1, 1)\n// two\nr( 1,5 ,1,2 );\nr(2,\t0, 1, 2)\n", None),
        ("#read\nw 1 5 // a\n=====\nr 1 5\n-----\nr  1 5\n; the same transaction\nr 2 0\n", 0),
    ],
)
def test_transactions_of_sessions(tmp_path: Path, content: str, beginning: int | None) -> None:
    done = [op for op in read_history(written(tmp_path, content)) if op.type == "ok"]
    assert [op.value for op in done if op.process == 0] == [[["w", 1, 5]]]
    assert [op.value for op in done if op.process == 1] == [[["r", 1, 5]], [["r", 1, 5], ["r", 2, beginning]]]


# Sources ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["history.jsonl", "history.edn", "jepsen.log"])
def test_directory_of_a_run(tmp_path: Path, name: str) -> None:
    run = tmp_path / "store" / "etcd" / "20250101T000000.000Z"
    run.mkdir(parents=True)
    (run / name).write_text(
        {"history.jsonl": GOOD_JSON, "history.edn": GOOD_EDN, "jepsen.log": GOOD_LOG}[name]
    )
    (run.parent / "latest").symlink_to(run.name)
    for place in (run, run.parent, run.parent / "latest"):
        assert read_history(place) == [Op(process=0, f="read")]


def test_directory_with_packed_history(tmp_path: Path) -> None:
    (tmp_path / "jepsen.log").write_text("unreadable")
    (tmp_path / "history.edn.gz").write_bytes(gzip.compress(GOOD_EDN.encode()))
    assert read_history(tmp_path) == [Op(process=0, f="read")]


def test_directory_without_history(tmp_path: Path) -> None:
    (tmp_path / "latest").symlink_to(".")
    with pytest.raises(HistoryError, match=r"this directory has none of history\.jsonl"):
        read_history(tmp_path)


def test_jepsens_binary_names_the_edn_file(tmp_path: Path) -> None:
    (tmp_path / "test.jepsen").write_bytes(b"JEPSEN\0\0\0\1\xff")
    (tmp_path / "history.edn").write_text(GOOD_EDN)
    with pytest.raises(HistoryError, match=str(tmp_path / "history.edn")):
        read_history(tmp_path / "test.jepsen")


@pytest.mark.slow
def test_endless_packed_history(tmp_path: Path) -> None:
    pair = GOOD_JSON + '{"process":0,"type":"ok","f":"read"}\n'
    (tmp_path / "h.gz").write_bytes(gzip.compress(pair.encode() * 300_000))
    began = time.process_time()
    with pytest.raises(HistoryError, match="unpacks to more than 16 MiB and 100 times its size"):
        read_history(tmp_path / "h.gz")
    assert time.process_time() - began < 5


@pytest.mark.real
def test_standard_input() -> None:
    program = "from stormcellar.checkers.formats import read_history; print(len(read_history('-')))"
    done = subprocess.run(
        [sys.executable, "-c", program], input=GOOD_EDN, capture_output=True, text=True, cwd=ROOT, check=True
    )
    assert done.stdout == "1\n"
