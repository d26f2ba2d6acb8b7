"""Lends Stormcellar to the Python of a project that has not installed it.

`harness races` puts this folder on `PYTHONPATH`, because the folder of the installed packages would also show
the project all of our dependencies. When this module is imported, it replaces itself with the real package.
It is the first code of ours that such a Python runs, so it must also work on versions that we refuse.
"""

import os
import sys
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from typing import Any

OLDEST_PYTHON = (3, 11)
OLDEST_LIBRARIES = {"pytest": (7, 0), "pluggy": (1, 2)}
NOT_STARTED = 3
COVERAGE = "coverage.inorout"


def _refuse_old_versions() -> None:
    if sys.version_info[:2] < OLDEST_PYTHON:
        _refuse("Python", OLDEST_PYTHON, sys.version.split()[0])
    for name, oldest in OLDEST_LIBRARIES.items():
        version = getattr(sys.modules.get(name), "__version__", "")
        numbers = tuple(int(part) for part in version.split(".")[:2] if part.isdigit())
        if numbers and numbers < oldest:
            _refuse(name, oldest, version)


def _refuse(name: str, oldest: "tuple[int, int]", version: str) -> None:
    print(
        f"harness: the search for races needs {name} {oldest[0]}.{oldest[1]} or later, but your tests run "
        f"with {name} {version} ({sys.executable}). No test has run.",
        file=sys.stderr,
    )
    sys.exit(NOT_STARTED)


def _become_package() -> None:
    folder = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    spec = spec_from_file_location(__name__, os.path.join(folder, "__init__.py"))
    assert spec is not None
    assert spec.loader is not None
    sys.modules[__name__] = package = module_from_spec(spec)
    spec.loader.exec_module(package)


def _hide_from_coverage(module: Any) -> None:
    """Coverage.py only leaves out the packages of the project's own environment, so it would count our files
    towards the project's total."""
    usual = getattr(getattr(module, "InOrOut", None), "check_include_omit_etc", None)

    def why_left_out(rules: Any, file: str, frame: Any) -> Any:
        package = str(frame.f_globals.get("__name__")).partition(".")[0] if frame else ""
        if package in ("stormcellar", "stormcellar_sqlglot"):
            return "is lent by harness races"
        return usual and usual(rules, file, frame)

    if usual:
        module.InOrOut.check_include_omit_etc = why_left_out


if __name__ == "stormcellar":
    _refuse_old_versions()
    _hide_from_coverage(sys.modules.get(COVERAGE))  # `coverage run` is measuring already
    _become_package()
    import_module("stormcellar.harness.statements.drivers.imports").after_import(
        COVERAGE, _hide_from_coverage
    )
    import_module("stormcellar.harness.races.private_sqlglot").install()
