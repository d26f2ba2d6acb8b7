"""Our dependency trio must not add tests to a project that uses anyio's plugin, nor take any away."""

from importlib.metadata import Distribution, distributions
from pathlib import Path

import pytest

from stormcellar.harness.anyio_backends import NOTE, has_own_trio

pytest_plugins = ["pytester"]

TESTS = """
import anyio, pytest

@pytest.mark.anyio
async def test_marked():
    await anyio.sleep(0)

async def test_marked_later():
    await anyio.sleep(0)

@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["trio"])
async def test_asks_for_trio(anyio_backend):
    await anyio.sleep(0)
"""
MARKING = """
def pytest_collection_modifyitems(items):
    for item in items:
        item.add_marker("anyio")
"""
COMPILED = "outcome==1.3\n    # via trio\ntrio==0.30.0 \\\n    --hash=sha256:00\n    # via stormcellar\n"


def install(folder: Path, name: str, *requirements: str, requested_with: str = "") -> list[Distribution]:
    """Returns all that is installed in the folder."""
    record = folder / ".packages" / f"{name}-1.dist-info"
    record.mkdir(parents=True)
    lines = [f"Name: {name}", *[f"Requires-Dist: {requirement}" for requirement in requirements]]
    (record / "METADATA").write_text("\n".join(lines))
    if requested_with:
        (record / "INSTALLER").write_text(f"{requested_with}\n")
        (record / "REQUESTED").touch()
    return list(distributions(path=[str(record.parent)]))


@pytest.mark.parametrize(
    ("file", "text", "is_own"),
    [
        ("pyproject.toml", 'dependencies = ["anyio[trio]"]', True),
        ("requirements/dev.txt", "trio>=0.20", True),
        ("app/main.py", "import trio", True),
        ("app/main.py", "try:\n    import trio\nexcept ImportError: pass", False),
        ("requirements.txt", "stormcellar  # brings trio", False),
        ("requirements.txt", COMPILED, False),
        ("requirements.txt", COMPILED.replace("via stormcellar", "via\n    #   -r dev.in"), True),
    ],
)
def test_files_claim_trio(file: str, text: str, is_own: bool, tmp_path: Path) -> None:
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(text)
    assert has_own_trio(tmp_path, []) == is_own


def test_other_package_claims_trio(tmp_path: Path) -> None:
    install(tmp_path, "stormcellar", "trio>=0.29")
    install(tmp_path, "trio", requested_with="uv")
    assert not has_own_trio(tmp_path, install(tmp_path, "anyio", "trio>=0.26; extra == 'trio'"))
    assert has_own_trio(tmp_path, install(tmp_path, "selenium", "trio~=0.30"))


def test_pip_remembers_requested_trio(tmp_path: Path) -> None:
    installed = install(tmp_path, "trio", requested_with="pip")
    assert has_own_trio(tmp_path, installed)
    (tmp_path / "requirements.txt").write_text(COMPILED)
    assert not has_own_trio(tmp_path, installed)


@pytest.mark.real
def test_only_own_trio_adds_tests(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(TESTS)
    hiding = "from stormcellar.harness import anyio_backends\nanyio_backends.distributions = list\n"
    pytester.makeconftest(MARKING + hiding)  # our other tests need pytest-trio
    plugins = "-p", "anyio.pytest_plugin", "-p", "stormcellar.harness.pytest_plugin"
    result = pytester.runpytest_subprocess(*plugins)
    result.assert_outcomes(passed=3)
    assert NOTE in result.outlines

    (pytester.path / "requirements.txt").write_text("trio")
    pytester.runpytest_subprocess(*plugins).assert_outcomes(passed=5)
