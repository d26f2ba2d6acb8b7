import json
from base64 import b64decode, b64encode
from urllib.request import ProxyHandler, build_opener

from stormcellar import Client, Database

http = build_opener(ProxyHandler({}))  # ignores any proxy in your environment


def encode(value):
    return b64encode(json.dumps(value).encode()).decode()


def call(node, method, **request):
    with http.open(f"{node.url}/v3/kv/{method}", json.dumps(request).encode(), timeout=5) as response:
        return json.load(response)


class MyClient(Client):
    uses_own_node = True

    def read(self, key):
        response = call(self.node, "range", key=encode(key), serializable=self.database.local_reads)
        if "kvs" not in response:
            return None
        return json.loads(b64decode(response["kvs"][0]["value"]))

    def write(self, key, value):
        call(self.node, "put", key=encode(key), value=encode(value))


class MyEtcd(Database):
    client = MyClient
    programs = ("etcd",)
    port = 2379
    peer_ports = (2380,)

    def __init__(self, local_reads=False):
        self.local_reads = local_reads

    def commands(self, node, nodes):
        members = ",".join(f"{member.name}=http://{member.at(2380)}" for member in nodes)
        return {
            "etcd": f"etcd --name {node.name} --data-dir {node.data} --initial-cluster {members}"
            f" --listen-client-urls http://{node.bind(2379)} --advertise-client-urls {node.url}"
            f" --listen-peer-urls http://{node.bind(2380)} --initial-advertise-peer-urls http://{node.at(2380)}"
        }

    def healthy(self, node):
        return "header" in call(node, "range", key=encode("health"))
