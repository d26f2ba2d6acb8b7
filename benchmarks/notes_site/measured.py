"""The test of the site. `python measured.py OPTIONS` runs it with keywords in JSON, and prints its counts."""

import json
import re
import sys
from pathlib import Path

import httpx

from stormcellar import Postgres, Scenario, Service, operation, run

http = httpx.Client(timeout=5)


class Groups(Scenario):
    @operation(retry=True)
    def create(self, node, id):
        assert http.post(f"{node.url}/groups/g{int(id) // 3}").raise_for_status().json()["count"] == 1

    @operation(reads=True)
    def count(self, node, id):
        assert http.get(f"{node.url}/groups/g{int(id) // 3}").raise_for_status().json()["count"] <= 1


def site(workers=4, threads=1):
    sizes = [f"--workers={workers}", f"--threads={threads}"]
    database = {f"DB_{key.upper()}": f"{{db_{key}}}" for key in ("host", "port", "name", "user", "password")}
    return Service(
        {
            "app": [sys.executable, "-m", "gunicorn", *sizes, "--bind={address}", "notes.wsgi"],
            "db": Postgres(),
        },
        env={"DJANGO_SETTINGS_MODULE": "notes.settings", **database},
        prepare={"app": [sys.executable, "-m", "django", "migrate"]},
        cwd=Path(__file__).parent,
    )


def test_first_requests(chaos_run):
    chaos_run(site(), Groups, seed=1, faults=[], time_limit=0.2, rate=20)


if __name__ == "__main__":
    from measured import Groups  # so that the clients import it instead of getting a copy

    options = json.loads(sys.argv[1])
    result = run(site(*options.pop("sizes", ())), Groups, shrink=False, **options)
    if result.status not in ("valid", "vacuous"):
        sys.exit(result.text)
    tries = re.search(r"([\d,]+) aimed tr", " ".join(result.notes))
    counts = {
        "operations": sum(op.type == "invoke" for op in result.history),
        "crashes": sum(entry.healed_s is not None for entry in result.ledger),
        "runs": result.runs.total(),
        "tries": int(tries[1].replace(",", "")) if tries else 0,
    }
    print(json.dumps(counts))
