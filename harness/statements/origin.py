"""The place of a step in the user's code. It has a module of its own, because `step.py` is slow to import."""

from typing import NamedTuple


class Origin(NamedTuple):
    """The line of the application that sent a request: the innermost frame outside the frameworks."""

    file: str
    line: int
    function: str
