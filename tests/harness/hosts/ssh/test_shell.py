"""Command lines pass every argument byte for byte."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.harness.hosts.ssh import shell
from tests.support.seeds import examples

WORDS = st.lists(
    st.binary(max_size=30)
    .filter(lambda word: 0 not in word)
    .map(lambda word: word.decode("utf-8", "surrogateescape"))
    | st.text(alphabet="ab'\"\\ $`!*?[]{}()<>|&;#~=%\n\t\r-\x07é€", max_size=12),
    min_size=1,
    max_size=8,
)
SHOW = [
    sys.executable,
    "-S",
    "-c",
    "import sys, os; sys.stdout.buffer.write(b'\\0'.join(map(os.fsencode, sys.argv[1:])))",
]


def by_shell(command: Sequence[str], program: str = "/bin/sh") -> subprocess.CompletedProcess[bytes]:
    """Runs the command, and removes the marker from its output."""
    line = shell.line(command, sudo=False, limit_s=30)
    completed = subprocess.run(
        [program, "-c", line],
        capture_output=True,
        stdin=subprocess.DEVNULL,
        timeout=60,
        env={"PATH": os.defpath},
    )
    before, _, completed.stdout = completed.stdout.partition(shell.BEGINS)
    assert before == b""
    return completed


@pytest.mark.real
@settings(max_examples=examples(60))
@given(WORDS)
def test_words_arrive_byte_for_byte(words: list[str]) -> None:
    sent = b"\0".join(word.encode("utf-8", "surrogateescape") for word in words)
    arrived = by_shell(("printf", r"%s\0", *words))
    assert arrived.stdout == sent + b"\0"
    assert arrived.returncode == 0


@pytest.mark.real
@pytest.mark.parametrize("program", ["/bin/sh", "/bin/bash"])
def test_arguments_that_look_like_options(program: str) -> None:
    words = ["-n", "--", "A=b", "$HOME", "*", "~", "!!", "a\nb", "'", "", "\\", "#", "%s", "\udcff"]
    completed = by_shell((*SHOW, *words), program)
    assert completed.stdout.split(b"\0") == [word.encode("utf-8", "surrogateescape") for word in words]


@pytest.mark.real
def test_exit_status_and_signal() -> None:
    assert by_shell(("sh", "-c", "exit 7")).returncode == 7
    assert by_shell(("sh", "-c", "kill -TERM $$")).returncode == 128 + 15
    assert by_shell(("/no/such/program",)).returncode == 127


@pytest.mark.real
def test_timeout_on_host() -> None:
    line = shell.line(("sh", "-c", "sleep 60 & sleep 60"), sudo=False, limit_s=0.1)
    completed = subprocess.run(["/bin/sh", "-c", line], capture_output=True, timeout=30)
    assert completed.returncode == 137


@pytest.mark.real
@pytest.mark.parametrize("program", ["/bin/sh", "/bin/bash"])
def test_end_group_twice(program: str) -> None:
    line = shell.line(("sh", "-c", "sleep 60 & echo; sleep 60"), sudo=False, limit_s=30)
    with subprocess.Popen(["/bin/sh", "-c", line], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as running:
        assert running.stdout is not None
        assert running.stderr is not None
        assert running.stdout.readline() == shell.BEGINS
        running.stdout.readline()
        group, rest = shell.announced(running.stderr.readline())
        assert group is not None
        assert rest == b""
        for _ in range(2):
            subprocess.run([program, "-c", shell.end_of_group(group, sudo=False)], check=True, timeout=30)
        assert running.wait(30) == 137
        assert running.stdout.read() == b""  # no process of the group holds it open


def test_announcement_within_stderr() -> None:
    assert shell.announced(b"sudo: hm\nstormcellar-group 12\nrest\n") == (12, b"sudo: hm\nrest\n")
    assert shell.announced(b"stormcellar-group 12") == (None, b"stormcellar-group 12")
    assert shell.announced(b"no such user\n") == (None, b"no such user\n")
    traced = b"+ sh -c 'echo stormcellar-group $PPID'\n"
    assert shell.announced(traced + b"stormcellar-group 12\n") == (12, traced)


@pytest.mark.parametrize(
    ("command", "said"), [((), "at least one word"), (("a\0b",), "NUL"), (("a" * 130_000,), "too long")]
)
def test_invalid_commands_are_refused(command: Sequence[str], said: str) -> None:
    with pytest.raises(ValueError, match=said):
        shell.line(command, sudo=False, limit_s=1)


def test_command_text_is_short() -> None:
    assert shell.describe(("echo", "a b")) == "echo 'a b'"
    assert len(shell.describe(("echo", "a" * 1000))) <= 120
    assert shell.describe(("sh", "-c", "a\n  b")) == "sh -c 'a b'"
