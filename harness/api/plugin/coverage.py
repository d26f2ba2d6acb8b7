"""Adds the lines that ran in nodes to the measurement of pytest-cov.

The nodes append them to a file (`harness/statements/call_stacks/covered_lines.py`). After the test they
become one more data file of coverage.py, which pytest-cov combines with its own.
"""

from __future__ import annotations

import json
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import pytest

from stormcellar.harness.statements.call_stacks.covered_lines import VARIABLE


@contextmanager
def counting_lines(config: pytest.Config) -> Iterator[None]:
    """Does nothing unless pytest-cov is measuring."""
    controller = getattr(config.pluginmanager.get_plugin("_cov"), "cov_controller", None)
    measuring = controller and import_module("coverage").Coverage.current()
    if not measuring:
        yield
        return
    with NamedTemporaryFile(prefix="stormcellar-lines-") as file, pytest.MonkeyPatch.context() as patch:
        roots = [os.path.realpath(root) for root in _roots(measuring, config.invocation_params.dir)]
        patch.setenv(VARIABLE, json.dumps({"file": file.name, "roots": roots}))
        yield
        _save(measuring, file, config.invocation_params.dir)


def _roots(measuring: Any, here: Path) -> list[str | Path]:
    """The folders and files of the sources, each of which is a directory or a module."""
    options = [f"run:{name}" for name in ("source", "source_pkgs", "source_dirs")]
    sources = [source for option in options for source in _option(measuring, option)]
    roots: list[str | Path] = [] if sources else [here]
    for source in sources:
        top, *rest = source.split(".")
        if (here / source).is_dir():
            roots.append(here / source)
        elif top.isidentifier() and (spec := find_spec(top)) is not None:  # which imports nothing
            inside = [Path(folder, *rest) for folder in spec.submodule_search_locations or ()]
            roots += [*inside, *[f"{path}.py" for path in inside], *([] if inside else [spec.origin or ""])]
    return roots


def _option(measuring: Any, name: str) -> Any:
    """Older versions lack some options."""
    with suppress(import_module("coverage").CoverageException):
        return measuring.get_option(name) or ()
    return ()


def _save(measuring: Any, lines: Iterable[bytes], here: Path) -> None:
    def matches(path: str, option: str) -> bool:
        patterns = _option(measuring, option)
        return any(fnmatch(path, pattern) or fnmatch(path, str(here / pattern)) for pattern in patterns)

    arcs = defaultdict[str, set[tuple[int, int]]](set)
    for line in set(lines):
        path, start, end = json.loads(line)
        arcs[path].add((start, end))
    includes_all = _option(measuring, "run:source") or not _option(measuring, "run:include")
    kept = {
        os.path.relpath(path, here.resolve()) if _option(measuring, "run:relative_files") else path: own
        for path, own in arcs.items()
        if os.path.isfile(path)
        and not matches(path, "run:omit")
        and (includes_all or matches(path, "run:include"))
    }
    if not kept:
        return
    data = import_module("coverage").CoverageData(
        str(here / measuring.get_option("run:data_file")), suffix=True
    )
    if measuring.get_option("run:branch"):
        data.add_arcs(kept)
    else:
        data.add_lines({path: {end for _, end in own if end > 0} for path, own in kept.items()})
    data.write()
