"""Makes each target that it is given, also after one has failed. `make nightly` runs this."""

from __future__ import annotations

import sys

from tests.ci import runner
from tests.ci.parts import Part, Step

if __name__ == "__main__":
    steps = [Step(target, ["make", "--no-print-directory", target]) for target in sys.argv[1:]]
    failed = runner.run([Part("night", "every nightly job", steps)])
    raise SystemExit(1 if failed else 0)
