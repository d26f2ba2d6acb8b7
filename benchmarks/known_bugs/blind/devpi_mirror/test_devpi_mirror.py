"""A mirror index of devpi lists the files of each project that its upstream index has."""

import sys
from pathlib import Path

import httpx
from stormcellar import Fake, Scenario, Service, operation, set_up

http = httpx.Client(timeout=5)
PROJECTS = [f"project{number}" for number in range(20)]


def upstream_index(request):
    project = request.path.removeprefix("/simple").strip("/")
    if project and project not in PROJECTS:
        return 404
    names = [f"{project}-1.0.tar.gz"] if project else PROJECTS
    return 200, "".join(f'<a href="{name}">{name}</a>\n' for name in names), {"Content-Type": "text/html"}


class Mirror(Scenario):
    @set_up
    def create_index(self, node, upstream):
        index = {"type": "mirror", "mirror_url": f"{upstream.url}/simple/"}
        http.put(
            f"{node.url}/root/mirror", json=index, auth=("root", "secret"), timeout=60
        ).raise_for_status()

    @operation(reads=True)
    def list_files(self, node, random):
        project = random.choice(PROJECTS)
        response = http.get(f"{node.url}/root/mirror/+simple/{project}/", headers={"User-Agent": "pip/23.2"})
        if response.is_server_error:  # for example, because the upstream index cannot be reached
            response.raise_for_status()
        assert f"{project}-1.0.tar.gz" in response.text, response.status_code


def test_mirror(chaos_run):
    init = [sys.executable, "-c", "from devpi_server.init import init; raise SystemExit(init())"]
    serve = [sys.executable, "-c", "from devpi_server.main import main; raise SystemExit(main())"]
    devpi = Service(
        [*serve, "--serverdir={data}/devpi", "--host={host}", "--port={port}"],
        nodes=1,
        fakes={"upstream": Fake(upstream_index)},
        prepare=[*init, "--serverdir={data}/devpi", "--no-root-pypi", "--root-passwd=secret"],
        cwd=Path(__file__).parent,
    )
    chaos_run(devpi, Mirror)
