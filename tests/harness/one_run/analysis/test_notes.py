"""Typed notes survive a run's files, and each kind has words."""

from typing import get_args

import msgspec
import pytest

from stormcellar.checkers.notes import Accepted, LeftScript, NodeExited, Note, RunNote
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.records.old_results import notes_in
from stormcellar.harness.one_run.analysis.notes import in_words


@pytest.mark.parametrize("kind", get_args(RunNote))
def test_every_kind_has_words(kind):
    assert in_words.dispatch(kind) is not in_words.dispatch(Note)


def test_verdict_keeps_its_notes():
    notes = Accepted("sold twice", "a seat was sold twice"), LeftScript("web", "db", "COMMIT")
    verdict = Verdict("run", Status.VALID, "", parts=(Verdict("rules", Status.VALID, "", notes=notes),))
    assert msgspec.json.decode(msgspec.json.encode(verdict), type=Verdict).all_notes == list(notes)


def test_particulars_share_a_topic():
    assert Accepted("twice", "seat 1 twice").topic == Accepted("twice", "seat 2 twice").topic
    assert Accepted("twice", "seat 1 twice").topic != Accepted("seat", "seat 1 twice").topic


@pytest.mark.parametrize(
    "sentence",
    [
        "web ended with status 1: boom",
        "node web ended with exit status 3: ",
        "node web was ended by SIGSEGV: ",
    ],
)
def test_exit_in_old_results(sentence):
    assert notes_in(["the disk is full", sentence]) == [NodeExited("web", sentence)]
