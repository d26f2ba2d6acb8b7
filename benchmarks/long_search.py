"""The CPU time that a search with 10,000 rounds needs to resume.

    python -m benchmarks.long_search [FOLDER]

A real search of that size takes a night. So this repeats the passed cases of a short one with other seeds:
those in FOLDER, or else those of a new search of Redis. Then it measures the whole process of
`harness fuzz --resume`, which is given no time for further cases.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from itertools import count, cycle
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.whole_process import measure
from stormcellar.harness.servers.findings.journal import FILE

ROUNDS: Final = 10_000
AIM_S: Final = 30
HARNESS: Final = (sys.executable, "-m", "stormcellar.harness")


def short_search(folder: Path) -> Path:
    words = ["fuzz", "--system", "redis", "--nodes", "1", "--time", "90s"]
    subprocess.run([*HARNESS, *words], cwd=folder, stdout=subprocess.DEVNULL, check=False)
    return min(folder.glob(f"runs/fuzz/**/{FILE}"), key=lambda path: len(path.parts)).parent


def lengthen(journal: Path) -> None:
    records = [json.loads(line) for line in journal.read_text().splitlines()]
    cases = [record for record in records if record.get("rounds") and record["trial"]["status"] == "valid"]
    if not cases:
        sys.exit(f"{journal} has no case with rounds that has passed; name the folder of a longer search")
    rounds = sum(len(record.get("rounds", ())) for record in records)
    with journal.open("a") as file:
        for seed, case in zip(count(1), cycle(cases)):
            if rounds >= ROUNDS:
                return
            case["trial"]["seed"] = seed
            file.write(json.dumps(case) + "\n")
            rounds += len(case["rounds"])


def main(arguments: list[str]) -> int:
    with TemporaryDirectory() as temporary:
        original = Path(arguments[0]) if arguments else short_search(Path(temporary))
        search = shutil.copytree(original, Path(temporary, "long"), symlinks=True)
        lengthen(search / FILE)
        usage = measure([*HARNESS, "fuzz", "--resume", str(search), "--time", "0.001"], 20 * AIM_S)
    if usage.exceeded or usage.exit_code > 3:
        print(f"the search did not resume: {usage.exceeded or f'it exited with {usage.exit_code}'}")
        return 1
    print(f"{ROUNDS:,} rounds: {usage.cpu_s:.1f} CPU s and {usage.memory_mb:.0f} MB; the aim is {AIM_S} s")
    return 0 if usage.cpu_s <= AIM_S else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
