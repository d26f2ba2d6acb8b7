"""Finds a class that a user names on the command line."""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path
from typing import Any


def user_class(name: str) -> Any:
    """The class for MODULE:CLASS, with modules of the current directory. Raises the module's exceptions."""
    add_current_directory()
    module_name, _, class_name = name.partition(":")
    return getattr(import_module(module_name), class_name)


def add_current_directory() -> None:
    """Lets Python import modules of the current directory."""
    if (here := str(Path.cwd())) not in sys.path:
        sys.path.insert(0, here)
