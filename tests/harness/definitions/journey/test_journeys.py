"""Journeys find the box office's bugs without a rule, and accept the correct one."""

import sys

import pytest

from stormcellar import InvalidInput, Redis, Scenario, Service, invariant, journey, run
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.run_plan import SHARED_START
from stormcellar.harness.search.shrink.smallest import Reason
from tests.support.box_office import MARKS, Sales, box_office, post, report, without_worker

pytestmark = pytest.mark.usefixtures("shared_imports")
SEARCH = {"cluster": "sim", "seed": 1}


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def simulated(test):
    for mark in MARKS:
        test = mark(test)
    return test


def buy_one(node):
    post(node, "/buy/hamlet/0")


@journey
def sell_out(node, set_up):
    with set_up:
        assert post(node, "/buy/hamlet/first") == 200
    assert [post(node, f"/buy/hamlet/{id}") for id in "ab"] == [200, 409]
    report(node)


def names(result):
    return [each.cause.kinds[0] for each in (result, *result.others) if each.cause]


@simulated
def test_correct_service_is_quiet():
    result = run(box_office(), sell_out, **SEARCH)
    assert result.valid, result.text
    notes = "\n".join(result.notes)
    assert "conflicting pairs" in notes
    assert "no job was tested" not in notes
    assert "not compared" not in notes
    assert "were not searched, because" not in notes
    senders = {write.sender for write in result._books.writes if "box_office.py:" in write.place}
    assert {"request 1, POST /buy/hamlet/a", "a job of request 1, POST /buy/hamlet/a"} <= senders
    assert result.text.endswith("and 0 were not searched.\n")


@simulated
@pytest.mark.parametrize(
    ("bug", "skipped", "name"),
    [
        (
            "race",
            ["steps", "twins"],
            "race: extra row in letters, extra row in receipts, extra row in tickets",
        ),
        ("error", ["steps", "holds"], "500: POST /buy/hamlet/?"),
        ("half", ["twins", "holds"], "crash: missing row in letters, missing row in receipts"),
    ],
)
def test_bug_is_found_without_rule(bug, skipped, name):
    walk = sell_out if bug == "race" else journey(buy_one)
    service = box_office(bug, has_worker="letters" in name)
    result = run(service, walk, **SEARCH, skip_aims=skipped, keep_going=False)
    assert names(result) == [name], result.text
    assert "box_office.py:" in result.text
    assert run(service, walk, plan=result.path).cause == result.cause


@simulated
def test_finding_hides_no_other_of_its_try(tmp_path):
    walk = journey(accepted=tmp_path / "accepted.txt")(buy_one)
    (tmp_path / "accepted.txt").touch()
    options = SEARCH | {"skip_aims": ["steps", "holds"]}
    result = run(without_worker("hidden"), walk, **options, accept_all=True)
    assert names(result)[0] == "race: extra row in receipts", result.text
    assert (tmp_path / "accepted.txt").read_text().splitlines() == [
        "race: extra row in receipts in POST /buy/hamlet/?",
        "500: POST /buy/hamlet/?",
    ]


@simulated
@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_findings_share_a_start(cluster, capsys):
    service, walk = without_worker("hidden"), journey(buy_one)
    result = run(service, walk, cluster=cluster, seed=1, skip_aims=["holds"])
    printed = capsys.readouterr().err
    assert {name.partition(":")[0] for name in names(result)} == {"race", "crash"}, result.text
    for name in names(result):
        assert f"found {name!r}" in printed
        assert f"confirmed {name!r}" in printed
    last = result.others[-1]
    assert SHARED_START in RunDir(last.path).read_notes()
    assert cluster == "local" or "INSERT INTO" in RunDir(last.path).traces.read_text()
    assert run(service, walk, plan=last.path).cause == last.cause


@journey
def beside_a_closed_show(node, set_up):
    with set_up:
        post(node, "/buy/closed/first")
    post(node, "/buy/hamlet/a")


@simulated
def test_work_of_a_start_is_no_finding():
    result = run(without_worker("start"), beside_a_closed_show, **SEARCH, skip_aims=["twins", "holds"])
    assert result.valid, result.text
    assert [note for note in result.notes if note.endswith("so the restart may have: shows.free")]


@journey
def buy_and_add(node):
    for path in ("/buy/hamlet/a", "/add/hamlet"):
        post(node, path)


@simulated
def test_shared_step_is_crashed_in_each_request():
    """Both requests commit after an UPDATE of the show, and only the later one is then half done."""
    result = run(without_worker("add"), buy_and_add, **SEARCH, skip_aims=["twins", "holds"])
    assert names(result) == ["crash: missing row in receipts"], result.text


@journey
def close_and_reopen(node, set_up):
    with set_up:
        post(node, "/add/hamlet")
    for path in ("/close/hamlet", "/reopen/hamlet"):
        post(node, path)


@simulated
def test_rows_in_memory_are_no_finding():
    result = run(box_office(), close_and_reopen, **SEARCH)
    assert result.status == "unknown", result.text
    notes = "\n".join(result.notes)
    assert "POST /close/hamlet changed less after a restore" in notes
    assert "no job was tested" in notes


@simulated
def test_waiting_job_is_no_finding():
    result = run(box_office("late"), sell_out, **SEARCH, skip_aims=["holds", "steps"])
    assert result.valid, result.text
    assert "no job was tested" not in result.text


@journey
def move_a_ticket(node, set_up):
    with set_up:
        post(node, "/buy/hamlet/a")
    assert [post(node, f"/move/a/{show}") for show in ("lear", "othello")] == [200, 409]


@simulated
@pytest.mark.parametrize(
    ("bug", "skipped", "found"),
    [
        ("move", ["steps", "twins"], ["lost: tickets.show"]),
        ("stuck", ["twins", "holds"], ["retry: tickets.show"]),
        ("none", [], []),
    ],
)
def test_moved_ticket(bug, skipped, found):
    """The correct service also shows that a crash may lose a flash message, and leave a lock that expires."""
    result = run(without_worker(bug), move_a_ticket, **SEARCH, skip_aims=skipped)
    assert (names(result), result.valid) == (found, not found), result.text


@simulated
def test_file_accepts_a_finding(tmp_path):
    file = tmp_path / "accepted.txt"
    file.write_text(
        "# A double click\r\n500:  POST /buy/hamlet/?\r\nrace: gone.column\r\n", encoding="utf-8-sig"
    )
    walk = journey(accepted=file)(buy_one)
    result = run(without_worker("error"), walk, **SEARCH, skip_aims=["steps", "holds"])
    assert result.valid, result.text
    assert [note for note in result.notes if "no failure needed" in note and "gone.column" in note]
    assert [note for note in result.notes if "no request of the journey was seen to be refused" in note]


@journey
async def only_read(node):
    report(node)


@simulated
def test_journey_without_changes_is_vacuous():
    result = run(without_worker(), only_read, **SEARCH)
    assert result.status == "vacuous"
    assert "changed nothing" in result.text


@simulated
@pytest.mark.parametrize(
    ("bug", "status", "words"),
    [("serial", "vacuous", "serves one request at a time"), ("locked", "valid", "a lock in the application")],
)
def test_requests_that_never_overlap(bug, status, words):
    result = run(without_worker(bug), journey(buy_one), **SEARCH, skip_aims=["steps"])
    assert result.status == status, result.text
    assert words in "\n".join([result.verdict.summary, *result.notes])


class NoTickets(Scenario):
    @invariant
    def nothing_is_sold(self, node):
        assert not report(node)["tickets"]


@simulated
def test_rules_are_checked_too():
    result = run(without_worker(), journey(rules=NoTickets)(buy_one), **SEARCH, keep_going=False)
    assert result.cause.kinds == ("nothing_is_sold",), result.text


@simulated
def test_unknown_table_is_refused():
    result = run(without_worker(), journey(ignore=["ticket"])(buy_one), **SEARCH)
    assert result.status == "failed"
    assert "ignore has 'ticket'" in result.text


WITH_REDIS = Service({"app": [sys.executable, "-c", "", "{port}"], "cache": Redis(program="true")})


@pytest.mark.parametrize(
    ("service", "walk", "options", "reason"),
    [
        (Service([sys.executable, "-c", "", "{port}"], nodes=1), sell_out, {}, "SQLite"),
        (WITH_REDIS, sell_out, {"faults": ["pause"]}, "random runs"),
        (WITH_REDIS, sell_out, {"dask": "tcp://127.0.0.1:1"}, "random runs"),
        (WITH_REDIS, journey(compare=["db"])(buy_one), {}, "compare has 'db'"),
        (WITH_REDIS, journey(lambda node, db_url: None), {}, "asks for 'db_url'"),
    ],
)
def test_unusable_journey_is_refused(service, walk, options, reason):
    with pytest.raises(InvalidInput, match=reason):
        run(service, walk, **SEARCH, **options)


@pytest.mark.parametrize(
    ("declare", "reason"),
    [
        (lambda: journey(lambda client: None), "needs the parameter node"),
        (lambda: journey(ignore="visits"), "list of names"),
        (lambda: journey(rules=Sales), "asks for history"),
    ],
)
def test_unusable_declaration_is_refused(declare, reason):
    with pytest.raises(TypeError, match=reason):
        declare()


def test_repeated_finding_may_list_other_columns():
    reason = Reason(Cause("journey", ("race: lines.quantity, lines.updated",)), family="race")
    assert reason.is_of(Cause("journey", ("race: lines.quantity",)), "")
    assert not reason.is_of(Cause("journey", ("crash: lines.quantity",)), "")
    assert not reason.is_of(None, "")
