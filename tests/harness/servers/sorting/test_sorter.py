"""The experiments, on a store in memory whose histories the real checker reads."""

from copy import deepcopy
from random import Random

import msgspec
import pytest

from stormcellar import Templates
from stormcellar.checkers.dumps.comparison import Comparison
from stormcellar.checkers.dumps.namespaces import namespaces_of
from stormcellar.checkers.dumps.records import DUMP, EXECUTE, Batch, Executed, Look, Script, Snapshot
from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.signals import Overdue
from stormcellar.harness.search.shrink.candidates import ScriptShrinker, as_script
from stormcellar.harness.servers.sorting.experiments import Clue, Observation, Request
from stormcellar.harness.servers.sorting.sorter import Inquiry, Sorter
from stormcellar.harness.servers.sorting.vocabulary import Vocabulary
from tests.support.seeds import seeds

SCRIPTS = Templates(
    """
    open <bag> <plain|plain|spare>
    add <bag>
    <take|clear> <bag>
    mark <bag>
    copy <bag> <bag>
    both ; copy <bag> <bag> ; add <bag>
    """,
    opening="open b1 plain",
    length=10,
    bag="b1 b1 b2",
)
SPARE, COPY = "dumps: lost * after open", "dumps: lost * after copy"
COUNTER, MARK = "dumps: changed */next after take", "dumps: changed */is_marked after mark"


def plan_of(situation):
    own = (OwnFault("compact", "", False),)
    return Plan(situation=situation, faults=parse_program(situation).faults, own_faults=own)


KILL, COMPACTION = plan_of("kill:all"), plan_of("compact")


def apply(bags, verb, name, other=""):
    if verb in ("open", "sew", "buy"):
        bags.setdefault(name, {"items": {}, "next": 1, "is_marked": False})
    elif (bag := bags.get(name)) is None:
        return
    elif verb == "add":
        bag["items"][f"i{bag['next']}"] = True
        bag["next"] += 1
    elif verb == "copy":
        bags.setdefault(other, deepcopy(bag))
    elif verb == "mark":
        bag["is_marked"] = True
    else:
        bag["items"] = dict(list(bag["items"].items())[:-1]) if verb == "take" else {}


class Bags:
    """A laboratory with planted bugs, which runs out of time after so many `runs`."""

    def __init__(self, bugs, runs=10_000, can_heal=True):
        self.bugs, self.runs, self.can_heal = bugs.split(), runs, can_heal

    def is_quick(self, plan):
        return self.can_heal

    def alternatives(self, plan):
        return [KILL] if self.can_heal else []

    def observe(self, request):
        self.runs -= 1
        if self.runs < 0:
            raise Overdue
        return [self._observe(request.plan, script, request.heals) for script in request.scripts]

    def _observe(self, plan, script, heals):
        before, after = self._play({}, script.before, plan)
        if heals:
            before, after = self._play(after, script.after, plan)
        steps = [(EXECUTE, Batch("before"), [Executed(each, "", "ok") for each in script.commands])]
        steps += [
            (DUMP, Look(at, 0), Snapshot({"n1": each}, True)) for at, each in enumerate([before, after])
        ]
        history = [
            Op(process=0, type=kind, f=f, key="ns1", value=msgspec.to_builtins(value))
            for f, *values in steps
            for kind, value in zip(("invoke", "ok"), values, strict=True)
        ]
        space = namespaces_of(history, Comparison())["ns1"]
        return Observation({each.symptom: each for each in space.anomalies}, has_data=space.has_data)

    def _play(self, bags, commands, plan):
        memory, disk = deepcopy(bags), deepcopy(bags)
        for words in [
            part.split() for each in commands for part in each.removeprefix("both ; ").split(" ; ")
        ]:
            bag = memory.get(words[1])
            if "counter" in self.bugs and words[0] == "take" and bag and not bag["items"]:
                bag["next"] += 1
            is_late_mark = "late-mark" in self.bugs and words[0] == "mark" and bag and bag["items"]
            if not (is_late_mark or {words[0], words[-1]} & set(self.bugs)):
                apply(disk, *words)
            apply(memory, *words)
        if "compact" in plan.faults:
            disk = {name: bag if bag["items"] else bag | {"next": 1} for name, bag in memory.items()}
        return memory, disk if {"compact", "kill:all"} & set(plan.faults) else memory


def inquiries_of(bugs, plan, seed):
    random = Random(seed)
    scripts = [Script(tuple(map(str, SCRIPTS(random)))) for _ in range(120)]
    observations = Bags(bugs).observe(Request(plan, scripts))
    return [
        Inquiry(Clue(plan, script, symptom))
        for script, seen in zip(scripts, observations, strict=True)
        for symptom in seen.anomalies
    ]


def sort(bugs, *accept, plan=KILL, seed=1, known=(), inquiries=None, **options):
    sorter = Sorter(Bags(bugs, **options), known, accept, is_red=False)
    inquiries = inquiries or inquiries_of(bugs, plan, seed)
    sorter.vocabulary.learn(command for each in inquiries for command in each.clue.script.commands)
    sorter.sort(inquiries)
    return sorter, inquiries


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize(
    ("bugs", "names"),
    [
        ("spare copy", {SPARE, COPY}),
        ("counter", {COUNTER}),
        ("copy counter late-mark", {COPY, COUNTER, MARK}),
    ],
)
def test_one_finding_for_each_bug(bugs, names, seed):
    sorter, _ = sort(bugs, seed=seed)
    assert set(sorter.discoveries) == names


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize(("bug", "name"), [("spare", SPARE), ("copy", COPY), ("counter", COUNTER)])
def test_accepted_bug_explains_its_failures(bug, name, seed):
    sorter, inquiries = sort(bug, name, seed=seed)
    assert not sorter.discoveries
    assert {each.defect.accepted_by for each in inquiries} == {name}


@pytest.mark.parametrize(
    "commands",
    [
        ("open b1 plain", "copy b1 b2"),
        ("open b3 spare", "open b1 plain", "copy b1 b2"),
        ("open b1 plain", "open b1 spare", "copy b1 b2"),
    ],
)
def test_bug_prepared_by_accepted_command(commands):
    known = sort("spare", SPARE)[0].learned
    sorter, _ = sort(
        "spare copy", SPARE, known=known, inquiries=[Inquiry(Clue(KILL, Script(commands), "lost *"))]
    )
    assert set(sorter.discoveries) == {COPY}


def test_bug_that_survives_healing():
    class Dependent(Bags):
        def _play(self, bags, commands, plan):
            memory, disk = super()._play(bags, commands, plan)
            return memory, {name: bag | {"next": 0} for name, bag in disk.items()}

    sorter = Sorter(Dependent("mark"), (), ["dumps: changed */next after open"], is_red=False)
    sorter.sort([Inquiry(Clue(KILL, Script(("open b1 plain", "mark b1")), "changed */is_marked"))])
    assert set(sorter.discoveries) == {MARK}


def test_only_healing_accepts_consequences():
    assert set(sort("counter", can_heal=False)[0].discoveries) == {COUNTER}
    assert sort("counter", COUNTER, can_heal=False)[0].discoveries


def test_name_from_a_cluster_accepts():
    assert not sort("copy", "dumps: replicas differ at * after copy")[0].discoveries


def test_forms_of_a_task_bug():
    assert len(sort("", plan=COMPACTION)[0].discoveries) == 1
    for verb in ("take", "clear"):
        assert not sort("", f"dumps: changed */next after {verb}", plan=COMPACTION)[0].discoveries


@pytest.mark.parametrize(
    ("bugs", "names"), [("open sew buy", {"dumps: lost *"}), ("open sew", {"dumps: lost * after sew"})]
)
def test_total_loss_blames_no_command(bugs, names):
    inquiries = [Inquiry(Clue(KILL, Script((f"{verb} b1", "buy b2")), "lost *")) for verb in ("open", "sew")]
    assert set(sort(bugs, SPARE, inquiries=inquiries)[0].discoveries) == names


def test_needless_fault_is_deleted():
    sorter, _ = sort("copy", plan=plan_of("kill:all after pause:one"), can_heal=False)
    assert sorter.discoveries[COPY].plan.faults == ("kill:all",)


def test_unfinished_shrinking_names_nothing():
    inquiry = Inquiry(Clue(KILL, Script(("open b1 plain", "copy b1 b2", *["add b1"] * 30)), "lost *"))
    sorter = Sorter(Bags("copy", runs=2), (), (), is_red=False)
    with pytest.raises(Overdue):
        sorter.sort([inquiry])
    assert (inquiry.defect, sorter.learned) == (None, [])
    assert len(inquiry.reduction.clue.script.commands) < 32
    assert set(sort("copy", inquiries=[Inquiry(inquiry.reduction.clue)])[0].discoveries) == {COPY}


def test_vanished_failure_is_not_accepted():
    known = sort("spare", SPARE)[0].learned
    inquiry = Inquiry(Clue(KILL, Script(("open b1 plain", "add b1")), "lost *"))
    sort("spare", SPARE, known=known, inquiries=[inquiry])
    assert (inquiry.defect, inquiry.is_in_vain) == (None, True)


@pytest.mark.parametrize(
    ("command", "inner"),
    [
        ("MULTI ; SET k1 v2 ; DEL k1 ; EXEC", ("SET k1 v2", "DEL k1")),
        ("EVAL code 0 SET k1 v1", ("SET k1 v1",)),
        ("LOAD f1 ; EVAL code 0 SET k1 v1", ("SET k1 v1",)),
        ("BITFIELD b1 SET u4 0 7", ("BITFIELD b1 SET u4 0 7",)),
    ],
)
def test_wrapped_commands(command, inner):
    vocabulary = Vocabulary()
    vocabulary.learn(
        [
            "SET k1 v1",
            "DEL k1",
            "EVAL code 0 DEL k1",
            "LOAD f2",
            "MULTI ; DEL k2 ; EXEC",
            "BITFIELD b2 GET i8 1",
            command,
        ]
    )
    assert vocabulary.unwrapped(Script((command,))).commands == inner


@pytest.mark.parametrize(
    ("block", "inner"),
    [
        ("MULTI ; BITFIELD b1 GET u4 0 ; SET k1 'a ; b' ; EXEC", ("BITFIELD b1 GET u4 0", "SET k1 'a ; b'")),
        ("BEGIN; UPDATE t1 SET v = 1; COMMIT", ("UPDATE t1 SET v = 1",)),
    ],
)
def test_block_needs_no_vocabulary(block, inner):
    assert Vocabulary().unwrapped(Script((block,))).commands == inner


def test_block_loses_needless_commands():
    shrinker = ScriptShrinker(Script(("SET k1 v1", "MULTI ; GET k1 ; BAD k2 ; DEL k3 ; GET k4 ; EXEC")))
    while not shrinker.is_finished:
        candidates = shrinker.candidates(14)
        shrinker.learn([each for each in candidates if any("BAD" in line.command for line in each)])
    assert as_script(shrinker.best).commands == ("MULTI ; BAD k2 ; EXEC",)
