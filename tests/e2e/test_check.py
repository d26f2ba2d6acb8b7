"""`harness check`: files in, verdicts and exit codes out."""

from __future__ import annotations

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.support.command import call_harness, harness

VALID_EDN = """[{:process 0 :type :invoke :f :write :value 1}
 {:process 0 :type :ok :f :write :value 1}
 {:process 1 :type :invoke :f :read :value nil}
 {:process 1 :type :ok :f :read :value 1}]
"""
STALE_LOG = """INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 0\t:invoke\t:write\t2
INFO  jepsen.util - 0\t:ok\t:write\t2
INFO  jepsen.util - 1\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:ok\t:read\t1
"""
STALE_JSONL = """{"process":0,"f":"write","value":1,"type":"invoke"}
{"process":0,"f":"write","value":1,"type":"ok"}
{"process":1,"f":"read","type":"invoke"}
{"process":1,"f":"read","value":null,"type":"ok"}
"""


def test_formats_detected_and_worst_verdict(tmp_path: Path) -> None:
    (tmp_path / "a").write_text(VALID_EDN)
    (tmp_path / "b").write_text(STALE_LOG)
    (tmp_path / "c").write_text(STALE_JSONL)
    done = call_harness(tmp_path, "check", "a", "b", "c", "--json")
    assert done.returncode == 1, done.stdout + done.stderr
    verdicts = {line["file"]: line["status"] for line in map(json.loads, done.stdout.splitlines())}
    assert verdicts == {"a": "valid", "b": "invalid", "c": "invalid"}
    assert call_harness(tmp_path, "check", "a").returncode == 0


def test_invalid_file_does_not_stop_others(tmp_path: Path) -> None:
    (tmp_path / "a").write_text(VALID_EDN)
    (tmp_path / "b").write_text(STALE_LOG)
    (tmp_path / "empty").write_text("")
    done = call_harness(tmp_path, "check", "empty", "a", "gone", "b", "--json")
    assert done.returncode == 254
    verdicts = {line["file"]: line["status"] for line in map(json.loads, done.stdout.splitlines())}
    assert verdicts == {"empty": "refused", "a": "valid", "gone": "refused", "b": "invalid"}
    assert [line.split()[1].strip(",:") for line in done.stderr.splitlines()] == ["empty", "gone"]


REFUSED_EDN = """{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :fail :f :write :value 1 :error :read-only}
{:process 0 :type :invoke :f :read :value nil}
{:process 0 :type :ok :f :read :value nil}
"""


@pytest.mark.parametrize("checker", [(), ("--checker", "sequential")])
def test_vacuous_files_exit_3(tmp_path: Path, checker: tuple[str, ...]) -> None:
    (tmp_path / "good").write_text(VALID_EDN)
    (tmp_path / "refused").write_text(REFUSED_EDN)
    done = call_harness(
        tmp_path, "check", *checker, "good", "refused", "--json", "--github", "--junit", "j.xml"
    )
    assert done.returncode == 3, done.stdout + done.stderr
    told = {line["file"]: line for line in map(json.loads, done.stdout.splitlines())}
    assert [told[file]["status"] for file in ("good", "refused")] == ["valid", "vacuous"]
    assert "write operations succeeded (:read-only)" in told["refused"]["summary"]
    assert done.stderr.startswith("::warning title=vacuous")
    suites = ElementTree.parse(tmp_path / "j.xml").getroot()
    assert (suites.get("tests"), suites.get("errors")) == ("2", "1")
    (tmp_path / "bad").write_text(STALE_LOG)
    assert call_harness(tmp_path, "check", "refused", "bad").returncode == 1


def test_explanation_of_invalid_history(tmp_path: Path) -> None:
    (tmp_path / "b").write_text(STALE_LOG)
    done = call_harness(tmp_path, "check", "b")
    assert done.returncode == 1
    assert "process 1" in done.stdout
    assert "acknowledged" in done.stdout


def test_model_option(tmp_path: Path) -> None:
    (tmp_path / "lock").write_text(
        "".join(
            f"{{:process {p} :type {t} :f :acquire :value nil}}\n" for p in (0, 1) for t in (":invoke", ":ok")
        )
    )
    assert call_harness(tmp_path, "check", "lock", "--model", "mutex").returncode == 1


def test_semaphore_with_given_permits(tmp_path: Path) -> None:
    (tmp_path / "s").write_text(
        "".join(
            f"{{:process {p} :type {t} :f :acquire :value nil}}\n" for p in (0, 1) for t in (":invoke", ":ok")
        )
    )
    assert call_harness(tmp_path, "check", "s", "--model", "semaphore:2").returncode == 0
    assert call_harness(tmp_path, "check", "s", "--model", "semaphore").returncode == 1


def test_failed_cas_option(tmp_path: Path) -> None:
    events = [
        (":invoke", ":write 1"),
        (":ok", ":write 1"),
        (":invoke", ":cas [1 2]"),
        (":fail", ":cas [1 2]"),
    ]
    lines = [
        f"{{:process 0 :type {kind} :f {' :value '.join(what.split(' ', 1))}}}\n" for kind, what in events
    ]
    (tmp_path / "h").write_text("".join(lines))
    assert call_harness(tmp_path, "check", "h").returncode == 0
    assert call_harness(tmp_path, "check", "h", "--failed-cas", "observe").returncode == 1


def test_verdict_as_html_and_svg(tmp_path: Path) -> None:
    (tmp_path / "bad").write_text(STALE_LOG)
    (tmp_path / "good").write_text(VALID_EDN)
    for file, code in (("bad", 1), ("good", 0)):
        done = call_harness(tmp_path, "check", file, "--html", f"{file}.html", "--svg", f"{file}.svg")
        assert done.returncode == code, done.stderr
        assert (tmp_path / f"{file}.html").read_text().startswith("<!DOCTYPE html>")
        assert (tmp_path / f"{file}.svg").read_text().startswith("<svg")
    refused = call_harness(tmp_path, "check", "bad", "good", "--html", "x.html")
    assert refused.returncode == 254
    assert "one history" in refused.stderr


@pytest.mark.real
def test_check_with_several_processes(tmp_path: Path) -> None:
    for name, content in (("a", VALID_EDN), ("b", STALE_LOG), ("c", STALE_JSONL), ("d", "garbage")):
        (tmp_path / name).write_text(content)
    alone, together = (harness(tmp_path, "check", "a", "b", "c", "d", "--json", "--jobs", n) for n in "12")
    assert (alone.returncode, alone.stdout) == (together.returncode, together.stdout)
    assert alone.returncode == 254
    assert alone.stderr == together.stderr


@pytest.mark.parametrize(
    ("content", "named"),
    [
        (b"\x00\x01\x02" * 100, "line 1"),
        (b"", "no operation"),
        (b'{"index":0,"process":0,"f":"read"}\n{"process":1,"f":"read","type":"ok"}\n', "line 2"),
        (b'{"process":0,"f":"read","type":"invoke"}\n{"process":0,"f":"re', "line 2"),
        (b"[{:process 0 :type :invoke :f :read", "line 1"),
        (VALID_EDN.replace(":write", ":frob").encode(), "frob"),
    ],
)
def test_invalid_history_names_file_and_line(tmp_path: Path, content: bytes, named: str) -> None:
    (tmp_path / "broken").write_bytes(content)
    done = call_harness(tmp_path, "check", "broken")
    assert done.returncode == 254, done.stdout + done.stderr
    assert "broken" in done.stderr
    assert named in done.stderr
    assert len(done.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("checker", "f", "answer", "code"),
    [
        ("queue", "dequeue", '"type":"fail","error":["empty"]', 2),
        ("counter", "copies", '"type":"ok","value":[1]', 254),
        ("convergence", "copies", '"type":"ok","value":[1]', 254),
        ("copies", "copies", '"type":"ok"', 254),
        ("set", "read", '"type":"ok","value":{"a":1}', 254),
        ("set-full", "read", '"type":"ok","value":"x"', 254),
        ("unique-ids", "generate", '"type":"ok"', 254),
    ],
)
def test_odd_values_in_history_files(tmp_path: Path, checker: str, f: str, answer: str, code: int) -> None:
    change = "enqueue" if checker == "queue" else "add"
    put = "".join(f'{{"process":0,"type":"{kind}","f":"{change}","value":1}}\n' for kind in ("invoke", "ok"))
    asked = f'{{"process":1,"type":"invoke","f":"{f}"}}\n{{"process":1,"f":"{f}",{answer}}}\n'
    (tmp_path / "odd").write_text(put + asked)
    done = call_harness(tmp_path, "check", "--checker", checker, "odd")
    assert done.returncode == code, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    assert len(done.stderr.splitlines()) == (code == 254)


def test_check_with_another_checker(tmp_path: Path) -> None:
    stale = (
        (0, "invoke", "write", 1), (0, "ok", "write", 1), (0, "invoke", "write", 2), (0, "ok", "write", 2),
        (1, "invoke", "read", None), (1, "ok", "read", 1),
    )  # fmt: skip
    lines = [
        json.dumps({"index": i, "time": i, "process": process, "type": type_, "f": f, "value": value})
        for i, (process, type_, f, value) in enumerate(stale)
    ]
    (tmp_path / "h.jsonl").write_text("\n".join(lines) + "\n")
    assert call_harness(tmp_path, "check", "h.jsonl").returncode == 1
    assert call_harness(tmp_path, "check", "--checker", "sessions", "h.jsonl").returncode == 0
    told = call_harness(tmp_path, "check", "--checker", "ladder", "--json", "h.jsonl")
    assert '"strongest":"sequential"' in told.stdout, told.stdout + told.stderr
    both = call_harness(tmp_path, "check", "--checker", "ladder", "--model", "register", "h.jsonl")
    assert both.returncode == 254
    assert both.stderr.count("\n") == 1
