"""A further strategy, which is added as the contributors' guide says."""

import inspect
from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.examination import Examination
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.strategies import catalog
from stormcellar.harness.servers.strategies.strategy import (
    Proposal,
    SearchContext,
    Strategy,
    StrategyReport,
    Turn,
)
from tests.support.ledger import LEDGER

GUIDE = Path(__file__).parents[4] / "CONTRIBUTING.md"


class Restarts(Strategy):
    """Kills all nodes once, twice and three times in a row, until that fails."""

    name = "restarts"

    def __init__(self, context: SearchContext) -> None:
        super().__init__(context)
        self.counts = [1, 2, 3][self.finished_cases() :]

    def propose(self, turn: Turn) -> Proposal | None:
        if not self.counts:
            return None
        space, moves = self.context.space, "; heal kill; ".join(["kill:all"] * self.counts.pop(0))
        options = {**space.given, "situation": moves, "faults": ("kill:all",)}
        return Proposal(ServerCase((complete(options, (), space.definition),)))

    def learn(self, proposal: Proposal, result: CaseResult) -> CaseResult:
        if result.failures:
            self.counts.clear()
        return result

    def report(self) -> StrategyReport:
        return StrategyReport(coverage=[f"{self.finished_cases()} of 3 series of restarts were tried"])


def test_guide_shows_this_strategy():
    assert inspect.getsource(Restarts) in GUIDE.read_text()


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(("flaw", "code", "cases"), [("forgets", 1, 1), ("", 0, 3)])
def test_new_strategy_gets_the_rest(tmp_path, monkeypatch, capsys, flaw, code, cases):
    """It is the only one here, so the finding is its own. Shrinking would take minutes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(catalog, "STRATEGIES", [Restarts])
    monkeypatch.setattr(Examination, "_job", lambda *_: None)
    words = ["fuzz", "--system", LEDGER, "--set", f"flaw={flaw}", "--faults", "kill", "--seed", "1"]
    assert (
        cli.main([*words, "--time-limit", "0.1", "--fault-interval", "0.4", "--runs", "3", "--jobs", "1"])
        == code
    )
    assert f"{cases} of 3 series" in capsys.readouterr().out
    (search,) = tmp_path.glob("runs/fuzz/*")
    assert [result.purpose for result in Journal(search).runs] == ["restarts"] * cases
    assert (search / "findings/1/report.md").is_file() == bool(flaw)


@pytest.mark.parametrize(
    ("options", "mode", "lead", "shares"),
    [
        (
            {},
            "auto",
            "random",
            ["resting scripts", "sweep", "rounds", "restarts", "commands", "rounds alone"],
        ),
        ({"workload": "dumps"}, "auto", "commands", ["resting scripts", "sweep", "restarts", "commands"]),
        ({"workload": "dumps"}, "only", "sweep", ["sweep"]),
    ],
)
def test_new_strategy_shares_the_time(tmp_path, monkeypatch, options, mode, lead, shares):
    monkeypatch.setattr(catalog, "STRATEGIES", [*catalog.STRATEGIES, Restarts])
    space = space_of({"system": LEDGER, "cluster": "local", "seed": 1, **options})
    strategies = catalog.Strategies(SearchContext(space, Journal(tmp_path), modes={"sweep": mode}))
    assert (strategies.lead.name, list(strategies.by_share)) == (lead, shares)
