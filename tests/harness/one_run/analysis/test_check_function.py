"""`check`, the function behind `harness check`."""

import argparse
import gc
import inspect
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from stormcellar.checkers.formats import write_jsonl
from stormcellar.checkers.history import Op
from stormcellar.checkers.models import ILLEGAL, Model
from stormcellar.checkers.verdict import Status
from stormcellar.errors import InvalidInput
from stormcellar.harness.commands import check as command
from stormcellar.harness.one_run.analysis.check import check
from stormcellar.harness.one_run.report import ci


def register(read):
    return [
        Op(process=0, f="write", value=1),
        Op(process=0, type="ok", f="write", value=1),
        Op(process=1, f="read"),
        Op(process=1, type="ok", f="read", value=read),
    ]


def options_of(add_to):
    parser = argparse.ArgumentParser()
    add_to(parser)
    return parser, {action.dest for action in parser._actions}


def test_arguments_are_the_options():
    of_output = options_of(ci.add_flags)[1] | {"json", "files"}
    assert options_of(command.add_to)[1] - of_output == set(inspect.signature(check).parameters) - {"history"}


@pytest.mark.parametrize("read", [1, 2, None])
@pytest.mark.parametrize(
    ("words", "options"),
    [
        ("", {}),
        ("--nil-reads unknown --time-limit 1m", {"nil_reads": "unknown", "time_limit": "1m"}),
        ("--expect sequential --initial 2", {"expect": "sequential", "initial": 2}),
        ("--checker sessions --all", {"checker": "sessions", "all": True}),
    ],
)
def test_verdict_of_the_command(read, words, options, tmp_path, capsys):
    file = tmp_path / "h.jsonl"
    write_jsonl(register(read), file)
    command.run(options_of(command.add_to)[0].parse_args([str(file), "--json", *words.split()]), [])
    printed = json.loads(capsys.readouterr().out)
    dictionaries = map(json.loads, file.read_text().splitlines())
    for history in (file, register(read), dictionaries):
        assert json.loads(json.dumps(command.as_json(str(file), check(history, **options)))) == printed


def test_several_files_give_worst(tmp_path):
    files = [tmp_path / "good", tmp_path / "bad"]
    for read, file in enumerate(files, 1):
        write_jsonl(register(read), file)
    verdict = check(files)
    assert verdict.status is Status.INVALID
    assert [part.status for part in verdict.parts] == [Status.VALID, Status.INVALID]
    assert str(files[1]) in verdict.summary


class Doubling(Model):
    operations, initial = frozenset({"read", "write"}), 0

    def step(self, state, f, value):
        return 2 * value if f == "write" else state if value == state else ILLEGAL


@pytest.mark.parametrize("model", [Doubling, Doubling()])
def test_model_as_an_object(model):
    assert check(register(2), model=model).status is Status.VALID
    assert check(register(1), model=model).status is Status.INVALID


@pytest.mark.parametrize(
    "options",
    [
        {"model": "nothing"},
        {"model": dict},
        {"checker": "nothing"},
        {"checker": "sessions", "model": "register"},
        {"format": "edn"},
        {"failed_cas": "never"},
        {"independent": "yes"},
        {"nil_reads": True},
        {"expect": "register"},
        {"min_ok": 2},
        {"min_ok": "half"},
        {"time_limit": "soon"},
        {"time_limit": -1},
        {"memory_limit": "much"},
        {"jobs": 0},
        {"all": "no"},
        {"html": True},
    ],
    ids=str,
)
def test_wrong_argument_is_refused(options):
    with pytest.raises(InvalidInput):
        check(register(1), **options)


@pytest.mark.parametrize(
    "history", [[], 5, {"f": "read"}, ["h", Op()], register(object()), register(1)[:1] * 2, "no-such-file"]
)
def test_wrong_history_is_refused(history):
    with pytest.raises(InvalidInput):
        check(history)


def test_limit_in_another_thread():
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(check, register(1)).result().status is Status.VALID
        with pytest.raises(InvalidInput, match="main thread"):
            pool.submit(check, register(1), time_limit=1).result()


def test_garbage_collector_is_restored():
    before = gc.get_threshold()
    check(register(1))
    assert gc.get_threshold() == before
