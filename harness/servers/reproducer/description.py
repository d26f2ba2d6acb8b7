"""The copy of a user's description in the folder of a finding. Only `described_in` makes it importable."""

from __future__ import annotations

import ast
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.util import find_spec, resolve_name
from pathlib import Path
from typing import Final

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.user_class import add_current_directory
from stormcellar.harness.servers.reproducer.location import DESCRIPTION

FILE_BYTES_MAX: Final = 1 << 20


def copy_description(plan: Plan, folder: Path) -> None:
    """Copies the modules of the plan's own system and workload. Raises OSError."""
    for name in (plan.system, plan.workload):
        module = name.rpartition(":")[0]
        if (root := root_of(module)) is None:
            continue
        for path in needed_files(module, root):
            copy = folder / DESCRIPTION / path.relative_to(root)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)


def root_of(module: str) -> Path | None:
    """The folder from which a user's module is imported."""
    file = _file_of(module)
    return file.parents[module.count(".") + (file.name == "__init__.py")] if file else None


def needed_files(module: str, root: Path) -> set[Path]:
    """The module's file, all that it imports from below `root`, and the small files beside them that their
    texts name, such as a template. Hidden files and other installed packages are left out."""
    is_installed = root.name in ("site-packages", "dist-packages")
    found, waiting = set[Path](), _module_files(module, root)
    while waiting:
        if (file := waiting.pop()) in found:
            continue
        found.add(file)
        for node in _syntax_of(file):
            for name in _imported(node, ".".join(file.parent.relative_to(root).parts)):
                package = name.partition(".")[0]
                if package != "stormcellar" and (not is_installed or package == module.partition(".")[0]):
                    waiting += _module_files(name, root)
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                waiting += _named_file(node.value, file.parent)
    return found


@contextmanager
def described_in(folder: Path) -> Iterator[None]:
    """The copy comes last on the path, so that a replay in the user's project sees their fixes."""
    copy = folder.resolve() / DESCRIPTION
    if not copy.is_dir():
        yield
        return
    sys.path.append(str(copy))
    try:
        yield
    finally:
        sys.path.remove(str(copy))
        for name, module in list(sys.modules.items()):  # the next finding may have others of these names
            if str(getattr(module, "__dict__", {}).get("__file__")).startswith(f"{copy}{os.sep}"):
                del sys.modules[name]


def origin_of(plan: Plan) -> Path | None:
    """The file of the plan's description, unless that is bundled."""
    return None if plan.is_test else _file_of(plan.system.rpartition(":")[0])


def _file_of(module: str) -> Path | None:
    if module.partition(".")[0] in ("", "stormcellar"):
        return None
    add_current_directory()
    with suppress(Exception):  # of the user's package, which its run reports
        if (spec := find_spec(module)) and spec.origin and os.path.isfile(spec.origin):
            return Path(spec.origin)
    return None


def _syntax_of(file: Path) -> Iterator[ast.AST]:
    if file.suffix == ".py":
        with suppress(SyntaxError, ValueError):  # a server's script may be for another Python
            yield from ast.walk(ast.parse(file.read_bytes()))


def _imported(node: ast.AST, package: str) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        with suppress(ImportError):
            base = resolve_name("." * node.level + (node.module or ""), package)
            return [f"{base}.{alias.name}" for alias in node.names]
    return []


def _module_files(name: str, root: Path) -> list[Path]:
    """Includes those of its packages."""
    candidates, folder = [], root
    for part in name.split("."):
        candidates += [folder / f"{part}.py", folder / part / "__init__.py"]
        folder /= part
    return [path for path in candidates if path.is_file()]


def _named_file(text: str, folder: Path) -> list[Path]:
    """The text may be the end of an f-string, as in `f"{HERE}/server.py --port 1"`."""
    name = text.lstrip("/").partition(" ")[0]
    path = folder / name
    if any(part.startswith(".") for part in Path(name).parts) or not os.path.isfile(path):
        return []
    is_inside = path.resolve().is_relative_to(folder.resolve())
    return [path] if is_inside and path.stat().st_size <= FILE_BYTES_MAX else []
