"""A resource of Gnocchi is created, patched several times and deleted."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

SETTINGS = """
[indexer]
url = {db_url}
[storage]
driver = file
file_basepath = {data}/measures
"""


@journey
def follow_a_server(node):
    http = httpx.Client(base_url=f"{node.url}/v1/resource", auth=("admin", ""))
    server = {"id": "75c44741-cc60-4033-804e-2d3098c7d2e9", "user_id": "ann", "project_id": "shop"}
    url = f"/generic/{server['id']}"
    assert http.post("/generic", json=server).status_code == 201
    assert http.post("/generic", json=server).status_code == 409
    assert http.patch(url, json={"user_id": "bob"}).status_code == 200
    assert http.patch(url, json={"project_id": "blog"}).status_code == 200
    assert http.patch(url, json={"metrics": {"cpu": {"archive_policy_name": "low"}}}).status_code == 200
    assert http.get(f"{url}/history").status_code == 200
    assert http.delete(url).status_code == 204
    assert http.patch(url, json={"user_id": "ann"}).status_code == 404


def test_resources(chaos_run):
    upgrade = [sys.executable, "-c", "from gnocchi.cli.manage import upgrade; upgrade()"]
    gnocchi = Service(
        {
            "app": [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}", "metrics_api"],
            "db": Postgres(),
        },
        files={"gnocchi.conf": SETTINGS},
        env={"GNOCCHI_CONF": "{data}/gnocchi.conf"},
        prepare={"app": [*upgrade, "--config-file={data}/gnocchi.conf"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(gnocchi, follow_a_server)
