"""Reads docstrings from the source.

Python does not keep those of attributes, and a description whose client library is missing does not stay
imported, so `inspect` cannot find its module.
"""

from __future__ import annotations

import ast
from functools import cache
from importlib.util import find_spec
from itertools import pairwise
from pathlib import Path


def module_docstring(kind: type) -> str:
    """Returns the docstring of the module that defines the class."""
    return ast.get_docstring(_parsed(kind.__module__)) or ""


def attribute_docstring(kind: type, name: str) -> str:
    """Returns the text below an attribute in the class's own body on one line, or else an empty text."""
    classes = {node.name: node for node in _parsed(kind.__module__).body if isinstance(node, ast.ClassDef)}
    for statement, following in pairwise(classes[kind.__name__].body):
        if isinstance(statement, ast.Assign | ast.AnnAssign) and isinstance(following, ast.Expr):
            target = statement.targets[0] if isinstance(statement, ast.Assign) else statement.target
            if ast.unparse(target) == name:
                return " ".join(ast.literal_eval(following.value).split())
    return ""


@cache
def _parsed(module: str) -> ast.Module:
    spec = find_spec(module)
    if spec is None or spec.origin is None:
        raise LookupError(f"the module {module} has no source file")
    return ast.parse(Path(spec.origin).read_bytes())
