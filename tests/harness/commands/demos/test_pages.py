"""docs/course/demos.md: the output that it shows for each demo."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.commands import demo as demo_command
from stormcellar.harness.commands.demos.base import Shown
from stormcellar.harness.commands.demos.catalog import DEMOS
from tests.harness.commands.demos.demo_runs import PARTS, Recorded

PAGE = (Path(__file__).resolve().parents[4] / "docs/course/demos.md").read_text()


def words(line: str) -> list[str]:
    return re.sub(r"[-+]?\d[\d.,]*|\b(yes|no)\b", "#", line).split()


@pytest.mark.real
@pytest.mark.parametrize("name", DEMOS)
def test_page_shows_output(
    name: str,
    recorded: Callable[[str], Recorded],
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The command on the page is carried out with the recorded rows. Figures may differ, as
    they change with the store."""
    shown: Shown = recorded(name).shown if name in PARTS else request.getfixturevalue(f"shown_{name}")
    monkeypatch.setattr(demo_command, "DEMOS", {name: DEMOS[name]._replace(run=lambda conditions: shown)})
    (example,) = re.findall(rf"^    \$ harness (demo {name} .*)\n((?:    .*\n)+)", PAGE, re.M)
    assert cli.main(example[0].split()) == 0
    printed = [words(line) for line in capsys.readouterr().out.splitlines()]
    missing = [line for line in example[1].splitlines() if words(line) not in printed]
    assert missing == []


def test_commands_of_page_exist() -> None:
    commands = re.findall(r"^    \$ harness (.*)", PAGE, re.M)
    assert sorted(command.split()[1] for command in commands) == sorted(DEMOS)
    for command in commands:
        with pytest.raises(SystemExit) as ended:
            cli.main([*command.split(), "--help"])
        assert ended.value.code == 0, command
