from __future__ import annotations

from importlib import import_module

import pytest

from stormcellar.harness.pytest_plugin import PLUGINS


@pytest.fixture(scope="package", autouse=True)
def _imported() -> None:
    """Imports the plugin once: `pytester` forgets the modules that a test imports."""
    for name in PLUGINS:
        import_module(name)


@pytest.fixture(autouse=True)
def _only_our_plugin(monkeypatch: pytest.MonkeyPatch) -> None:
    """Loading all installed plugins would take a third of a nested pytest's time, so a test names the ones
    that it needs. The second variable is for the pytest within commands such as `harness replay`."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "stormcellar.harness.pytest_plugin")
