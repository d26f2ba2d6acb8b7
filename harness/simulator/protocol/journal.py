"""The journal in which `isolation/journal.c` notes the files and variables that a process uses."""

import os
from typing import Final

RULE: Final = "j"
"""The letter of the isolation rule that names the journal's file."""
READ: Final = "r"
LISTED: Final = "l"
CHANGED: Final = "c"
VARIABLE: Final = "v"
ALL_VARIABLES: Final = "="
"""Stands for the whole environment. No variable can have this name."""
RELATIVE: Final = "/./"
"""Joins a relative path to its folder."""


def entries(data: bytes) -> list[tuple[str, str]]:
    """The kind and the path or name of each entry, without repetitions. Python's compiled files are left out,
    because they follow from sources that are in the journal, too."""
    texts = map(os.fsdecode, dict.fromkeys(data.split(b"\0")))
    return [(text[0], text[1:]) for text in texts if text and "/__pycache__" not in text]
