"""Pastes the tutorial "Your first finding" and the README's search, with an installed wheel and without root.

They install releases of Redis from conda-forge, so only `make nightly-tutorial` runs these tests.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from docs.includes import ROOT
from tests.repo.test_first_partition import blocks

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.optional, pytest.mark.needs("linux")]
NOBODY = 65534
EXIT_CODE = re.compile(r"^exit code (\d+)$", re.MULTILINE)


@pytest.fixture
def folder():
    """Has only the wheel. It is not below `tmp_path`, which another user cannot enter."""
    with TemporaryDirectory() as name:
        build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", name]
        subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
        if os.geteuid() == 0:
            os.chown(name, NOBODY, NOBODY)
        yield Path(name)


def paste(commands, folder):
    """Returns the exit code of each command, and what they have printed, with single spaces."""
    script = "".join(f'{command}\necho "exit code $?"\n' for command in commands)
    conda = shutil.which("micromamba") or shutil.which("conda")
    assert conda, "put micromamba or conda on the PATH"
    environment = os.environ | {"HOME": str(folder), "PATH": os.defpath, "COLUMNS": "200"}
    is_root = os.geteuid() == 0
    done = subprocess.run(
        ["bash", "-c", f'micromamba() {{ {conda} "$@"; }}\n{script}'],
        cwd=folder,
        env=environment,
        user=NOBODY if is_root else None,
        group=NOBODY if is_root else None,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        check=False,
    )
    return [int(code) for code in EXIT_CODE.findall(done.stdout)], " ".join(done.stdout.split())


def missing_in(printed, shown):
    return [line for line in shown.splitlines() if " ".join(line.split()) not in printed]


def test_tutorial_prints_what_is_shown(manual, folder):
    tutorial = (manual / "docs/tutorial/first-finding.md").read_text()
    (description,) = blocks(tutorial, "python")
    (folder / "my_redis.py").write_text(description)
    prose = re.sub(r"^```.*?^```$", "", tutorial, flags=re.MULTILINE | re.DOTALL)
    commands = re.findall(r"^    (.+)", prose, re.MULTILINE)

    codes, printed = paste(commands, folder)

    failed = [(command.split()[:2], code) for command, code in zip(commands, codes, strict=True) if code]
    expected = [(["harness", "fuzz"], 1), (["finding/reproduce.sh"], 1), (["pytest", "--chaos"], 1)]
    assert failed == expected, printed
    if manual == ROOT:
        assert missing_in(printed, "".join(blocks(tutorial, "text"))) == [], printed


def test_readme_finds_its_bug(folder):
    (block,) = [each for each in blocks((ROOT / "README.md").read_text(), "console") if "micromamba" in each]
    install = ["python3 -m venv venv", ". venv/bin/activate", "pip install stormcellar-*.whl"]
    commands = install + re.findall(r"^\$ (.+)", block, re.MULTILINE)

    codes, printed = paste(commands, folder)

    assert codes == [0] * (len(commands) - 1) + [1], printed
    assert missing_in(printed, re.sub(r"^\$ .+\n", "", block, flags=re.MULTILINE)) == [], printed
