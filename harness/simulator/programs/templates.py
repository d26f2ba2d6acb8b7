"""The nodes' files after their preparation, which later runs copy instead of repeating `initdb` and
migrations.

Only the latest template is kept, and only until its test ends (`warm_starts.py`). The workers of a search are
forked, so they inherit it. Later tests find its data in `data_cache.py`.

`prepare` may store the path of its directory, in a file or in a database. A run must not follow that path
into the template, so the finished template is moved away, and the old path leads each run to its own copy.

The preparation has a simulation of its own, because the first run of a search would otherwise have a
different history from its replay.
"""

from __future__ import annotations

import atexit
import os
from collections.abc import Callable, Hashable
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.records.janitor import Janitor
from stormcellar.harness.simulator.inside.durable import listing
from stormcellar.harness.simulator.programs.data_cache import copy_tree
from stormcellar.harness.simulator.programs.fork_server import Shortcuts


class Prepared(NamedTuple):
    """`place` is where `prepare` saw the nodes' directories, and `duration_ns` is its virtual time."""

    place: Path
    duration_ns: int


class Template(NamedTuple):
    key: Hashable
    prepared: Prepared
    directory: Path
    links: dict[Path, Path]
    """The symbolic links that lead into `prepared.place`, with their targets. Both are relative to it."""
    janitor: Janitor
    owner: int
    """The process that made the template."""


_latest: list[Template] = []
shortcuts: Shortcuts = {}
"""Those of the test's fork servers. They depend on the same files as its data, and are kept with it."""


def copy(key: Hashable, make: Callable[[Path, Path], Prepared], target: Path) -> Prepared:
    """Fills `target` from the template for `key`. If there is none, `make` gets an empty directory in
    which it can prepare, and a path at which it has to leave the result. Raises `ClusterError`."""
    if not _latest or _latest[0].key != key:
        forget()
        _latest.append(_made(key, make))
    template = _latest[0]
    try:
        copy_tree(template.directory, target)
    except OSError as error:
        raise ClusterError(f"the prepared data cannot be copied: {error}") from None
    for link, goal in template.links.items():
        (target / link).unlink()
        (target / link).symlink_to(target / goal)
    return template.prepared


def _made(key: Hashable, make: Callable[[Path, Path], Prepared]) -> Template:
    place = Path(mkdtemp(prefix="stormcellar-")).resolve()
    directory = place.with_name(f"{place.name}-template")
    janitor = Janitor(place, directory)
    try:
        prepared = make(place, directory)
        links = {
            Path(entry.path): Path(entry.target).relative_to(prepared.place)
            for entry in listing(str(directory))
            if entry.target and Path(entry.target).is_relative_to(prepared.place)
        }
    except BaseException:
        janitor.clean_up()
        raise
    return Template(key, prepared, directory, links, janitor, os.getpid())


@atexit.register
def forget() -> None:
    """Makes the next run prepare its data again."""
    shortcuts.clear()
    while _latest:
        if (template := _latest.pop()).owner == os.getpid():
            template.janitor.clean_up()
