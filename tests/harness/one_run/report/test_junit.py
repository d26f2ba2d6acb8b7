"""JUnit XML by Jenkins' schema (junit-4), in which only valid cases pass."""

from dataclasses import replace
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.one_run.report.junit import junit
from stormcellar.harness.one_run.report.suites import Case, Suite, suite_of_file, suite_of_run
from tests.support.sample_run import invalid_verdict, summary, valid_verdict

ALLOWED = {
    "testsuites": ({"name", "time", "tests", "failures", "disabled", "errors"}, set(), {"testsuite"}),
    "testsuite": (
        {"name", "tests", "failures", "errors", "time", "disabled", "skipped", "timestamp", "hostname", "id"},
        {"name", "tests"},
        {"properties", "testcase", "system-out", "system-err"},
    ),
    "properties": (set(), set(), {"property"}),
    "property": ({"name", "value"}, {"name", "value"}, set()),
    "testcase": (
        {"name", "assertions", "time", "classname", "status"},
        {"name"},
        {"skipped", "error", "failure", "system-out", "system-err"},
    ),
    "failure": ({"type", "message"}, set(), set()),
    "error": ({"type", "message"}, set(), set()),
    "system-out": (set(), set(), set()),
}
"""Allowed attributes, required attributes and allowed children by element."""


def parsed(*outcomes):
    """Parses the document and checks schema and counts."""
    root = ElementTree.fromstring(junit(outcomes))
    for element in root.iter():
        attributes, needed, children = ALLOWED[element.tag]
        assert needed <= set(element.attrib) <= attributes, element.tag
        assert {child.tag for child in element} <= children
        assert not children or not (element.text or "").strip()
    for suite in [root, *root.iter("testsuite")]:
        counted = {"tests": "testcase", "failures": "failure", "errors": "error"}
        assert {name: int(suite.attrib[name]) for name in counted} == {
            name: len(list(suite.iter(tag))) for name, tag in counted.items()
        }
        float(suite.attrib["time"])
    return root


def test_valid_run_passes():
    root = parsed(suite_of_run(summary(valid_verdict())))
    assert (root.attrib["tests"], root.attrib["failures"], root.attrib["errors"]) == ("4", "0", "0")
    assert root[0].attrib["name"].startswith("register, level linearizable, on sim, faults: partition")
    assert {child.attrib["name"] for child in root.iter("property")} >= {"seed", "run again", "sha256"}


def test_violation_is_failure():
    (failure,) = parsed(suite_of_run(summary(invalid_verdict()))).iter("failure")
    assert failure.attrib["type"] == "invalid"
    assert "process 7 read 17 at 12.520 s" in failure.attrib["message"]
    assert "process 4 perhaps wrote 18" in failure.text
    assert "harness run --seed 42" in failure.text


@pytest.mark.parametrize("status", [Status.VACUOUS, Status.UNKNOWN])
def test_unknown_and_vacuous_are_errors(status):
    verdict = Verdict("run", status, "", parts=(Verdict("faults", status, "kill never bit"),))
    (error,) = parsed(suite_of_run(summary(verdict))).iter("error")
    assert error.attrib["type"] == status.value


def test_failed_run_and_refused_file():
    failed = suite_of_run(replace(summary(valid_verdict()), failures=["n2 ended"]))
    root = parsed(failed, suite_of_file("a.jsonl", "a.jsonl: no history"))
    assert [error.attrib["type"] for error in root.iter("error")] == ["failed", "refused"]
    assert len(root.findall("testsuite")) == 2


def test_different_runs_have_distinct_cases():
    """GitLab keeps only one case per class and name."""
    one = summary(valid_verdict())
    others = [{"faults": ("kill",)}, {"level": "quorum"}, {"cluster": "local"}, {"workload": "kv"}]
    runs = [one, *(replace(one, plan=structs.replace(one.plan, **other)) for other in others)]
    told = [
        (case.attrib["classname"], case.attrib["name"])
        for case in parsed(*map(suite_of_run, runs)).iter("testcase")
    ]
    assert len(set(told)) == len(told)


def test_text_without_xml_representation():
    said = "\x1b[1;31mred\x1b[0m\x00 ]]> <b> & \x0c\ufffe\ud800"
    root = parsed(Suite("a", "a", "invalid", (Case("a", "invalid", said),)))
    (failure,) = root.iter("failure")
    assert failure.text == "red\ufffd ]]> <b> & \ufffd\ufffd\ufffd"


@given(st.text(), st.text(), st.lists(st.text()))
def test_any_text_gives_valid_xml(name, sentence, story):
    parsed(Suite(name, name, "invalid", (Case(name, "invalid", sentence, tuple(story)),)))
