"""A hash over the source files of a package, as the running Python would import it.

Also sent to hosts as a script, so it imports only the standard library.
"""

import hashlib
import importlib.util
import sys
from pathlib import Path


def fingerprint(name: str) -> str:
    """Hashes the paths and contents of the package's `.py` files, and of the shared modules beside it, which
    are sent to hosts with it. Empty if there is no such package."""
    spec = importlib.util.find_spec(name)
    if spec is None or spec.origin is None:
        return ""
    top = Path(spec.origin).parent
    whole = hashlib.sha256()
    shared = top.parent.glob("*.py") if "." in name else ()
    for path in sorted([*top.rglob("*.py"), *shared]):
        whole.update(path.relative_to(top.parent).as_posix().encode() + b"\0")
        whole.update(hashlib.sha256(path.read_bytes()).digest())
    return whole.hexdigest()


if __name__ == "__main__":
    print(fingerprint(sys.argv[1]))
