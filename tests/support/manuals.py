"""The examples and the tutorials of the last release, which must still work on today's code.

After a release, `git archive COMMIT docs/tutorial examples | xz` makes the next archive.
"""

import tarfile
from pathlib import Path

ARCHIVE = Path(__file__).parents[1] / "old_releases/cdaf0941/manual.tar.xz"


def last_manual(folder: Path) -> Path:
    """Unpacks them into the folder, at the paths that they have in a clone."""
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(folder)
    return folder
