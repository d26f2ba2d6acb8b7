"""The description whose search was interrupted."""

from stormcellar.systems.redis import Redis


class Cache(Redis):
    """Redis without its append-only file, so a node that is killed loses every write."""

    def files(self, node, nodes):
        files = super().files(node, nodes)
        return {name: text.replace("appendonly yes", "appendonly no") for name, text in files.items()}
