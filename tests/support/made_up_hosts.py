"""A cluster on hosts that do not exist, whose fault agents answer as a test says."""

from functools import partial
from types import SimpleNamespace

from stormcellar.harness.cluster.hosts.cluster import HostCluster


class MadeUpHosts(HostCluster):
    """It is as after its setup. Node n1 has the address 10.0.0.1, and so on. `answers` has the result of each
    operation, which all agents return; `asked` collects the requests."""

    def __init__(self, nodes, answers=None, system=None, state="up"):
        super().__init__(SimpleNamespace(name="made up"), nodes, 0, system or object(), silence_s=10)
        self.answers = answers or {}
        self.asked = []
        host = SimpleNamespace(host=SimpleNamespace(enter=lambda: None))
        for node in nodes:
            self.sites[node] = SimpleNamespace(address=f"10.0.0.{node[1:]}", host=host, home="/home")
            hello = SimpleNamespace(boot="first")
            self.agents[node] = SimpleNamespace(do=partial(self._do, node), outages_s=[], hello=hello)
        self._processes._states = dict.fromkeys(nodes, state)

    def answer(self, node, operation, args):
        return dict(self.answers.get(operation, {}))

    async def _do(self, node, operation, args):
        self.asked.append((node, operation, args))
        return self.answer(node, operation, args)
