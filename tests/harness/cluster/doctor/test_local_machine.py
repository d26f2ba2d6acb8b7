from __future__ import annotations

import resource
import sys

import pytest

from stormcellar.harness.cluster.doctor import local_machine as here
from stormcellar.harness.cluster.doctor.checks import CheckOutcome
from stormcellar.harness.cluster.doctor.local_machine import OWN_CHECKS, examine_here

BY_NAME = {check.name: check for check in OWN_CHECKS}
PIP = f"{sys.executable} -m pip install --force-reinstall"
GOOD = {"trio": "0.35.0", "rich": "15.0.0"}


@pytest.mark.parametrize(
    ("check", "seen", "finding"),
    [
        ("python", (3, 12, 1), CheckOutcome(True, "3.12.1")),
        (
            "python",
            (3, 10, 4),
            CheckOutcome(False, "Python is 3.10.4, and 3.11 is needed", "apt-get install python3.11"),
        ),
        ("packages", GOOD, CheckOutcome(True, "trio 0.35.0, rich 15.0.0")),
        (
            "packages",
            {**GOOD, "h11": "not to be imported: No module named 'h11'"},
            CheckOutcome(False, "h11 is not to be imported: No module named 'h11'", f"{PIP} h11"),
        ),
        ("disk space", 100 << 20, CheckOutcome(False, "100 MiB free here", "free 512 MiB, or run elsewhere")),
        (
            "memory",
            "MemTotal:  1 kB\nMemAvailable:  204800 kB\n",
            CheckOutcome(False, "200 MiB available", "end other programs"),
        ),
        ("memory", "", CheckOutcome(True, "unknown on this system")),
        ("open files", 256, CheckOutcome(False, "256 may be open", "ulimit -n 4096")),
        ("root", ("linux", 1000), CheckOutcome(False, "not root", "sudo harness ...")),
        (
            "root",
            ("darwin", 0),
            CheckOutcome(False, "this is darwin, and namespaces need Linux", "use a Linux machine or VM"),
        ),
        (
            "namespaces",
            (1, "unshare: unshare failed: Operation not permitted\n"),
            CheckOutcome(
                False,
                "namespaces cannot be made: unshare: unshare failed: Operation not permitted",
                "be root; in a container, docker run --privileged",
            ),
        ),
        ("virtual machines", "no box", CheckOutcome(False, "no box", "vagrant/README.md")),
        ("sshd", None, CheckOutcome(False, "sshd is missing", "apt-get install openssh-server")),
    ],
)
def test_findings_of_each_check(check: str, seen: object, finding: CheckOutcome) -> None:
    found = BY_NAME[check].read(seen)
    assert (found.ok, found.detail) == (finding.ok, finding.detail)
    assert found.ok or found.remedy == finding.remedy


def test_open_files_without_limit() -> None:
    assert BY_NAME["open files"].read(resource.RLIM_INFINITY).ok


@pytest.mark.real
def test_needs_of_simulated_run() -> None:
    rows = examine_here("sim")
    assert {row.where for row in rows} == {"here"}
    assert [row for row in rows if row.state == "missing"] == []
    assert {row.check for row in rows if row.check in ("python", "packages")} == {"python", "packages"}


def test_packages_of_extras_are_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pytest", None)
    found = BY_NAME["packages"].look()
    assert "pytest" not in found
    assert "msgspec" in found
    assert BY_NAME["packages"].read(found).ok


@pytest.mark.parametrize(("platform", "is_needed"), [("linux", False), ("darwin", True)])
def test_packages_of_other_systems_are_skipped(
    monkeypatch: pytest.MonkeyPatch, platform: str, is_needed: bool
) -> None:
    monkeypatch.setattr(sys, "platform", platform)
    monkeypatch.setitem(sys.modules, "psutil", None)
    assert ("psutil" in BY_NAME["packages"].look()) == is_needed


@pytest.mark.real
def test_programs_outside_of_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    assert "No such file" not in BY_NAME["namespaces"].look()[1]
    assert BY_NAME["mount"].look() == "/usr/bin/mount"


def test_missing_but_not_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    without = here.OwnCheck("sshd", frozenset({"netns"}), lambda: None, BY_NAME["sshd"].read)
    monkeypatch.setattr(here, "OWN_CHECKS", (without,))
    assert [row.state for row in examine_here("netns")] == ["missing"]
    assert [row.state for row in examine_here("local")] == ["not needed"]


@pytest.mark.real
def test_storage_engine_is_for_nodes_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "rocksdict", None)
    states = {
        cluster: {row.check: row.state for row in examine_here(cluster)} for cluster in ("sim", "local")
    }
    assert (states["sim"]["storage engine"], states["local"]["storage engine"]) == ("not needed", "missing")
    assert {found["packages"] for found in states.values()} == {"ok"}
