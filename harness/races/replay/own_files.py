"""Tells the files of a project from those of Python, of installed packages and of Stormcellar."""

from __future__ import annotations

import os
from functools import cache
from typing import Final

import stormcellar

_NOT_OWN: Final = (os.path.dirname(os.__file__) + os.sep, os.path.dirname(stormcellar.__file__) + os.sep, "<")


@cache
def is_own_file(file: str) -> bool:
    return file.endswith(".py") and not (file.startswith(_NOT_OWN) or f"-packages{os.sep}" in file)
