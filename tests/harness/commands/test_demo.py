from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.commands import demo as command
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, Shown

SHOWN = Shown(
    ["a part"], {"figure": 7}, [Claim("it holds", "7 of 7", True), Claim("and this", "0 of 7", False)]
)


def demo(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(conditions: Conditions) -> Shown:
        return SHOWN

    monkeypatch.setattr(command, "DEMOS", {"it": Demo("it", "a demo", "Help.", ("sim", "ssh"), run)})


def test_random_seed_is_printed(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    demo(monkeypatch)
    assert cli.main(["demo", "it"]) == 0
    assert "run again: harness demo it --seed " in capsys.readouterr().out


def test_json_is_one_object(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    demo(monkeypatch)
    assert cli.main(["demo", "it", "--json", "--seed", "3"]) == 0
    out = capsys.readouterr().out
    assert out == (
        '{"claims":[{"figures":"7 of 7","holds":true,"text":"it holds"},'
        '{"figures":"0 of 7","holds":false,"text":"and this"}],"demo":"it","figure":7,"seed":3}\n'
    )


def test_unsupported_cluster_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    demo(monkeypatch)
    with pytest.raises(SystemExit) as refused:
        cli.main(["demo", "it", "--cluster", "local"])
    assert refused.value.code == 254


def test_demo_with_too_few_hosts(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("root@10.0.0.1\nroot@10.0.0.2\n")
    assert cli.main(["demo", "cap", "--cluster", "ssh", "--nodes-file", str(hosts)]) == 254
    assert capsys.readouterr().err == f"harness: --nodes-file {hosts} names 2 hosts; this needs 5\n"
