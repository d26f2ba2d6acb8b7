"""Suites and cases for continuous integration."""

from dataclasses import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.one_run.report.suites import suite_of_file, suite_of_run
from tests.support.sample_run import EXPLANATION, invalid_verdict, summary, valid_verdict


def test_case_for_each_checker():
    found = suite_of_run(summary(valid_verdict()))
    assert [case.name for case in found.cases] == ["linearizable", "availability", "stats", "faults"]
    assert found.status == "valid"
    assert found.group == "harness.register.sim.linearizable.partition+kill+pause+clock"
    assert found.facts["run again"].endswith("--seed 42")


def test_case_for_each_fault():
    parts = (
        Verdict("partition", Status.VALID, "partition bit 1 of 1 times"),
        Verdict("kill", Status.VACUOUS, "kill was never injected"),
    )
    verdict = Verdict("run", Status.VACUOUS, "", parts=(Verdict("faults", Status.VACUOUS, "", parts=parts),))
    assert [(case.name, case.status) for case in suite_of_run(summary(verdict)).cases] == [
        ("faults: partition", "valid"),
        ("faults: kill", "vacuous"),
    ]


def test_levels_of_hierarchy_are_not_cases():
    rung = Verdict("linearizable", Status.INVALID, "broken")
    ladder = Verdict("ladder", Status.VALID, "the strongest level that holds is causal", parts=(rung,))
    run = summary(Verdict("run", Status.VALID, "", parts=(ladder,)))
    assert [(case.name, case.status) for case in suite_of_run(run).cases] == [("ladder", "valid")]


def test_details_do_not_repeat_summary():
    case = suite_of_run(summary(invalid_verdict())).cases[0]
    assert case.status == "invalid"
    assert EXPLANATION[0] in case.summary
    assert case.details == tuple(EXPLANATION[1:])


def test_suite_of_failed_run():
    found = suite_of_run(replace(summary(valid_verdict()), failures=["n2 ended", "n3 ended"]))
    assert found.status == "failed"
    assert (found.cases[0].status, found.cases[0].summary) == ("failed", "n2 ended; n3 ended")


def test_suite_of_interrupted_run():
    found = suite_of_run(replace(summary(valid_verdict()), interrupted_s=12.34))
    assert found.facts["stopped at"] == "12.3 of 60 s"


def test_suite_of_checked_and_refused_file():
    judged = suite_of_file("a.jsonl", Verdict("linearizable", Status.UNKNOWN, "out of time"))
    assert [(case.name, case.status) for case in judged.cases] == [("a.jsonl", "unknown")]
    refused = suite_of_file("b.jsonl", "b.jsonl: line 1: no operation")
    assert [(case.name, case.status) for case in refused.cases] == [("b.jsonl", "refused")]
