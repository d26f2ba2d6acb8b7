"""Annotations and step summaries for GitHub Actions."""

import re
from argparse import Namespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.escape import printable
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.one_run.report.ci import publish
from stormcellar.harness.one_run.report.github import (
    ANNOTATIONS_MAX,
    SUMMARY_BYTES_MAX,
    TITLE_CHARS_MAX,
    annotation_lines,
    summary,
)
from stormcellar.harness.one_run.report.suites import Case, Suite, suite_of_run
from tests.support import sample_run


def outcome(*cases, name="a run"):
    return Suite(name, "harness.x.sim", cases[0].status, cases)


def test_valid_run_has_no_annotations():
    assert annotation_lines([suite_of_run(sample_run.summary(sample_run.valid_verdict()))]) == []


def test_annotations_have_errors_before_warnings():
    found = outcome(
        Case("faults: kill", "vacuous", "kill never bit"),
        Case("linearizable", "invalid", "stale: 100%", ("line one", "line two")),
        name="a, b",
    )
    assert annotation_lines([found]) == [
        "::error title=invalid%3A linearizable (a%2C b)::stale: 100%25%0Aline one%0Aline two",
        "::warning title=vacuous%3A faults%3A kill (a%2C b)::kill never bit",
    ]


def test_annotations_stay_within_limit():
    many = outcome(*[Case(f"c{number}", "invalid", "x") for number in range(30)])
    lines = annotation_lines([many])
    assert len(lines) == ANNOTATIONS_MAX
    assert lines[-1] == "::error::and 21 more, beyond GitHub's limit"
    few = outcome(*[Case(f"c{number}", "invalid", "x") for number in range(ANNOTATIONS_MAX)])
    assert annotation_lines([few])[-1].startswith("::error title=invalid%3A c9 ")


@given(st.text(), st.text(), st.text())
def test_annotation_is_one_decodable_line(name, checker, sentence):
    (line,) = annotation_lines([outcome(Case(checker, "invalid", sentence), name=name)])
    assert "\n" not in line
    assert "\r" not in line
    title, _, message = line.removeprefix("::error title=").partition("::")
    assert decoded(title) == printable(f"invalid: {checker} ({name})")[:TITLE_CHARS_MAX]
    assert decoded(message) == printable(sentence)


def decoded(text):
    """Decodes text as the runner of GitHub does."""
    codes = {"%25": "%", "%0D": "\r", "%0A": "\n", "%3A": ":", "%2C": ","}
    return re.sub("%25|%0D|%0A|%3A|%2C", lambda found: codes[found[0]], text)


def test_summary_has_cases_and_details():
    text = summary([suite_of_run(sample_run.summary(sample_run.invalid_verdict()))])
    assert text.startswith("### ❌ invalid: register, level linearizable, on sim, faults: partition")
    assert "| ✅ | stats | valid | 12,000 operations: 10,309 ok, 1,056 fail, 635 info |" in text
    assert "```text\nThere was no value at the start. These 4 operations contradict each other:\n" in text
    assert "<code>harness run --seed 42</code>" in text


def test_summary_escapes_markdown():
    text = summary([outcome(Case("a|b", "invalid", "x\n<img src=x> | `y` *z* [l](u)"))])
    assert r"| ❌ | a\|b | invalid | x &lt;img src=x&gt; \| \`y\` \*z\* \[l\](u) |" in text


def test_details_with_fence_stay_in_block():
    text = summary([outcome(Case("a", "invalid", "x", ("```", "# not a heading")))])
    assert "````text\n```\n# not a heading\n````\n" in text


def test_long_summary_is_cut():
    long = [outcome(Case("a", "invalid", "x", ("y" * 3000,) * 40)) for _ in range(20)]
    text = summary(long)
    assert len(text.encode()) < SUMMARY_BYTES_MAX
    assert text.endswith("The rest exceeds GitHub's size limit.\n")


@given(st.integers(0, 2000))
def test_cut_summary_closes_all_blocks(room_bytes):
    long = [outcome(Case("ä", "invalid", "x", ("y" * 30, "````"))) for _ in range(20)]
    text = summary(long, room_bytes)
    assert len(text.encode()) <= room_bytes
    assert text.count("`````text\n") * 2 == text.count("`````")


def test_summary_limit_includes_earlier_text(tmp_path):
    path = tmp_path / "summary.md"
    path.write_bytes(b"x" * (SUMMARY_BYTES_MAX - 100))
    publish(FLAGS, [WRONG], {"GITHUB_STEP_SUMMARY": str(path)})
    assert path.read_text().endswith("xx\nThe rest exceeds GitHub's size limit.\n")
    assert path.stat().st_size <= SUMMARY_BYTES_MAX


FLAGS = Namespace(junit=None, github=False)
WRONG = outcome(Case("linearizable", "invalid", "stale"))


def test_annotations_go_to_standard_error(capsys):
    publish(FLAGS, [WRONG], {})
    assert capsys.readouterr().err == ""
    publish(FLAGS, [WRONG], {"GITHUB_ACTIONS": "true"})
    publish(Namespace(junit=None, github=True), [WRONG], {})
    printed = capsys.readouterr()
    assert printed.err.count("::error title=") == 2
    assert printed.out == ""


def test_summary_is_appended(tmp_path):
    path = tmp_path / "summary.md"
    path.write_text("before\n")
    publish(FLAGS, [WRONG], {"GITHUB_STEP_SUMMARY": str(path)})
    assert path.read_text().startswith("before\n### ❌ invalid: a run\n")


def test_publish_to_missing_directory(tmp_path):
    for flags, env in (
        (Namespace(junit=tmp_path / "no/junit.xml", github=False), {}),
        (FLAGS, {"GITHUB_STEP_SUMMARY": str(tmp_path / "no/summary.md")}),
    ):
        with pytest.raises(ArtifactsError, match="could not be written: No such file or directory"):
            publish(flags, [WRONG], env)
