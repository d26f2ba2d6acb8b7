"""Loads `stormcellar.old_names` when a program first imports a name such as `harness.plugin`.

Every Python process of the environment runs this module at its start, through `stormcellar_old_names.pth`
or, from Python 3.15 on, `stormcellar_old_names.start` (PEP 829). So it imports only `sys`. It is copied into
site-packages even by an editable install, so it still works after the clone has been moved or deleted.

PYTEST_DONT_REWRITE
"""

import sys

OLD_NAMES = ("store", "harness", "nemesis", "checkers", "workloads")


class Trigger:
    """An import finder that imports the real one when that is first needed."""

    @classmethod
    def find_spec(cls, name, path=None, target=None):
        if name.partition(".")[0] not in OLD_NAMES:
            return None
        try:
            from stormcellar.old_names import Finder
        except ImportError:
            return None
        return Finder().find_spec(name, path, target)


def install():
    """May be called again, because Python can read a `.pth` file twice."""
    if Trigger not in sys.meta_path:
        sys.meta_path.insert(0, Trigger)
