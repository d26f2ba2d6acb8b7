"""The real kubectl against a stand-in for the API server, which has a path as it does behind Rancher."""

from __future__ import annotations

import json
import shutil
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl, KubectlError
from tests.support.requirements import KUBERNETES_TOOLS

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("kubernetes")]


@pytest.fixture
def api():
    class Api(BaseHTTPRequestHandler):
        def do_GET(self):
            server.requests.append((self.command, self.path.partition("?")[0]))
            self.send_response(200)
            self.send_header("Content-Length", "3")
            self.end_headers()
            self.wfile.write(b"{}\n")

        do_POST = do_DELETE = do_GET

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("root", ["", "/k8s/clusters/staging", "/staging/"])
@pytest.mark.parametrize("is_ours", [True, False])
async def test_requests_keep_the_servers_path(api, root, is_ours, tmp_path, monkeypatch):
    """Only the newer releases of kubectl add that path to a raw request, so we also try the machine's own."""
    address = f"http://127.0.0.1:{api.server_port}"
    servers = {"production": address, "staging": address + root}
    config = {
        "current-context": "production",
        "clusters": [{"name": name, "cluster": {"server": url}} for name, url in servers.items()],
        "contexts": [{"name": name, "context": {"cluster": name}} for name in servers],
    }
    (tmp_path / "config").write_text(json.dumps(config))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("HOME", str(tmp_path))
    if is_ours or not shutil.which("kubectl"):
        monkeypatch.setenv("PATH", str(KUBERNETES_TOOLS / "bin"))

    kubectl = Kubectl("staging", "shop")
    pods = kubectl.path("pods")
    await kubectl.get(pods)
    await kubectl.watch(pods, lambda line: None)
    for verb in ("create", "delete"):
        with suppress(KubectlError):  # the stand-in does not wait for the body
            await kubectl.send(verb, pods, {})
    path = root.rstrip("/") + pods
    assert all(asked.startswith(root) for _, asked in api.requests)
    own = [(method, asked) for method, asked in api.requests if "pods" in asked]
    assert own == [("GET", path), ("GET", path), ("POST", path), ("DELETE", path)]


async def test_raw_request_is_refused():
    with pytest.raises(ValueError, match="--raw"):
        await Kubectl("staging", "shop").run("get", "--raw=/api")
