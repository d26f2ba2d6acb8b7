"""The engine writes a condition as `if`, and names a loop's variable after what it holds."""

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
OF_HARNESS = ("definitions/journey", "search", "servers", "api", "statements/datastores", "statements/sql")
FOLDERS = ["checkers/serial", *(f"harness/{name}" for name in OF_HARNESS)]
QUESTIONS = ("bool", "any", "all", "isinstance", "startswith", "endswith")


def is_truth_value(node):
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()) | ast.BoolOp(op=ast.And()):
            return True
        case ast.BoolOp():
            return any(map(is_truth_value, node.values))
        case ast.Call():
            return is_truth_value(node.func)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name in QUESTIONS or name.lstrip("_").startswith(("is_", "has_", "was_", "are_"))
    return False


def is_squeezed(node):
    match node:
        case ast.BinOp(op=ast.Mult()):
            return is_truth_value(node.left) or is_truth_value(node.right)
        case ast.AugAssign(op=ast.Mult()):
            return is_truth_value(node.value)
        case ast.Name(id="it", ctx=ast.Store()) | ast.arg(arg="it"):
            return True
    return False


def squeezed_lines(source):
    return [node.lineno for node in ast.walk(ast.parse(source)) if is_squeezed(node)]


@pytest.mark.parametrize("folder", FOLDERS)
def test_engine_has_plain_code(folder):
    files = sorted((ROOT / folder).rglob("*.py"))
    assert files
    found = [f"{file.name}:{line}" for file in files for line in squeezed_lines(file.read_bytes())]
    assert not found, ", ".join(found)


@pytest.mark.parametrize(
    "source", ["'s' * (n != 1)", "bool(a) * b", "[a] * b.is_ready", "[1 for _, it in a]"]
)
def test_squeezed_code_is_noticed(source):
    assert squeezed_lines(f"2 * (a or 1)\n{source}") == [2]
