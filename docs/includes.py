"""Copies examples and generated tables into the pages that show them: `python -m docs.includes`.

GitHub cannot include one file in another, so a page holds a copy of each example. A comment above the code
block names the file, and optionally one function or class in it, which then comes with its imports:

    <!-- include: examples/shop/shop.py order -->

`<!-- table: NAME -->` is followed by a table of `docs/tables.py`. A test fails if a copy is out of date.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path
from typing import Final

from docs.tables import table

ROOT: Final = Path(__file__).resolve().parents[1]
INCLUDE: Final = re.compile(
    r"^(<!-- include: (\S+)(?: (\w+))? -->\n```\w*\n).*?^```$", re.MULTILINE | re.DOTALL
)
TABLE: Final = re.compile(r"^(<!-- table: (\S+) -->\n)\n(?:\|.*\n)+", re.MULTILINE)


def pages() -> list[Path]:
    return [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]


def with_examples(page: str) -> str:
    """Returns the text of a page with fresh copies of its examples."""
    return INCLUDE.sub(lambda match: f"{match[1]}{_example(ROOT / match[2], match[3])}```", page)


def with_tables(page: str) -> str:
    return TABLE.sub(lambda match: f"{match[1]}\n{table(match[2])}", page)


def _example(file: Path, name: str | None) -> str:
    text = file.read_text()
    if name is None:
        return f"# {file.name}\n{text}" if file.suffix == ".py" else text
    module = ast.parse(text)
    for node in module.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and node.name == name:
            first = min(part.lineno for part in (node, *node.decorator_list))
            return _imports(module, node) + "".join(
                text.splitlines(keepends=True)[first - 1 : node.end_lineno]
            )
    raise LookupError(f"{file} has no function or class {name}")


def _imports(module: ast.Module, definition: ast.stmt) -> str:
    used = {node.id for node in ast.walk(definition) if isinstance(node, ast.Name)}
    lines = []
    for node in module.body:
        if isinstance(node, ast.Import | ast.ImportFrom):
            node.names = [alias for alias in node.names if (alias.asname or alias.name).split(".")[0] in used]
            if node.names:
                lines.append(ast.unparse(node))
    return "\n".join(lines) + "\n\n\n" if lines else ""


if __name__ == "__main__":
    for path in pages():
        if (fresh := with_tables(with_examples(path.read_text()))) != path.read_text():
            path.write_text(fresh)
