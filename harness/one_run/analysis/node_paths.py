"""Shortens the paths below a node's folder, which lies somewhere else in each run."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

PARENTS: Final = r"nodes/data|stormcellar-\w{8}"
"""The folders of the nodes are in the run directory, or else in a temporary folder."""
OF_PATH: Final = r"""[^\s'"`(\[=,]"""


class NodePaths:
    """Makes paths relative to the folder of one of `nodes`, so that the same error has the same text on each
    node and in each run. It goes by their form, because a run directory may have been moved since."""

    def __init__(self, nodes: Iterable[str]) -> None:
        folder = rf"/(?:{PARENTS})/(?:{'|'.join(map(re.escape, nodes))})/"
        self._of_file = re.compile(rf"^.*{folder}")
        self._in_text = re.compile(rf"(?<!{OF_PATH}){OF_PATH}*{folder}")

    def file(self, path: str) -> str:
        """`node.py` for `/tmp/stormcellar-k2xw81cd/nodes/data/n2/node.py`. Other paths stay as they are."""
        return self._of_file.sub("", path)

    def text(self, message: str) -> str:
        """The same for each path in a message."""
        return self._in_text.sub("", message)
