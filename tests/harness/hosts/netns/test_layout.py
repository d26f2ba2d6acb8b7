from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.hosts.netns import lab, script
from stormcellar.harness.hosts.netns.layout import DEFAULT_NAME, HOSTS_MAX, LabError, directory_of, layout_of

RUNTIME = Path("/nowhere")


def test_layout_of_three_hosts() -> None:
    layout = layout_of("blue", 3, RUNTIME)
    assert [host.name for host in layout.hosts] == ["n1", "n2", "n3"]
    assert len({station.address for station in layout.stations}) == 4
    assert layout.directory == RUNTIME / "labs/blue"


def test_layout_of_largest_lab() -> None:
    stations = layout_of("blue", HOSTS_MAX, RUNTIME).stations
    assert len({station.address for station in stations}) == HOSTS_MAX + 1


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "A", "-a", "a-", "a b", "a" * 33, "a\n"])
def test_invalid_lab_name(name: str) -> None:
    with pytest.raises(LabError, match="is not a valid lab name"):
        directory_of(name, RUNTIME)


@pytest.mark.parametrize("count", [-1, 0, HOSTS_MAX + 1])
def test_invalid_number_of_hosts(count: int) -> None:
    with pytest.raises(LabError, match=f"a lab has 1 to {HOSTS_MAX} hosts, not {count}"):
        layout_of("blue", count, RUNTIME)


@pytest.mark.parametrize(
    ("words", "named"),
    [
        (["up", "--hosts", "0"], f"--hosts: '0' is not a whole number from 1 to {HOSTS_MAX}"),
        (["up", "--hosts", "two"], "--hosts: 'two' is not a whole number"),
        (["up", "--name", "../x"], "--name: '../x' is not a valid lab name"),
        (["down", "--name", "A"], "--name: 'A' is not a valid lab name"),
        (["ssh", "--name", "A", "n1"], "--name: 'A' is not a valid lab name"),
    ],
)
def test_invalid_arguments_on_command_line(
    words: list[str], named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        cli.main(["lab", *words])
    assert ended.value.code == 254
    assert f"harness lab {words[0]}: argument {named}" in capsys.readouterr().err


@pytest.mark.real
def test_init_script_is_valid_shell(tmp_path: Path) -> None:
    layout = layout_of("blue", 2, tmp_path / "it's here")
    text = script.init_argv(layout, "/usr/sbin/sshd", has_lifetime_pipe=False)[-1]
    subprocess.run(["/bin/sh", "-n", "-c", text], check=True, timeout=30)


def test_passwd_with_plain_root_shell() -> None:
    users = "root:x:0:0:root:/root:/bin/zsh\npostgres:x:5:5::/pg:/bin/bash\n"
    assert script.etc_passwd(users) == "root:x:0:0:root:/root:/bin/sh\npostgres:x:5:5::/pg:/bin/bash\n"


def test_lab_without_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    for attempt in (
        lambda: lab.up("blue", 3),
        lambda: lab.down("blue"),
        lab.list_labs,
        lambda: lab.find("blue"),
    ):
        with pytest.raises(LabError, match="run this on Linux, as root"):
            attempt()


def test_lab_without_sshd(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("sys.platform", "linux")
    monkeypatch.setattr("shutil.which", lambda tool, path=None: None if tool == "sshd" else f"/bin/{tool}")
    with pytest.raises(LabError, match="a lab needs the program sshd: apt-get install openssh-server"):
        lab.up("blue", 3, RUNTIME)


def test_default_name_is_name() -> None:
    assert directory_of(DEFAULT_NAME, RUNTIME).name == DEFAULT_NAME
