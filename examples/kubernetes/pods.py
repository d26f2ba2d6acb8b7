"""Drills the pods of store.yaml. The store has no Redis sets, so --url would not do.

STORE_PASSWORD=... harness drill --context staging --namespace shop --pods app=store --system pods:Store
"""

import os

import redis

from stormcellar.systems import Client, Database, Refused


def connect(node):
    """It never repeats a request, because that could write twice."""
    return redis.Redis(
        node.host, node.port, password=os.environ["STORE_PASSWORD"], socket_timeout=3, retry=None
    )


class StoreClient(Client):
    """Keeps each set as a string of numbers."""

    uses_own_node = True

    def open(self):
        self.redis = connect(self.node)
        self.redis.ping()

    def add(self, key, element):
        try:
            self.redis.append(key, f"{element} ")
        except redis.ResponseError as error:
            if str(error).startswith("UNCERTAIN"):
                raise
            raise Refused(str(error)) from None

    def read(self, key):
        return [int(element) for element in (self.redis.get(key) or b"").split()]

    def close(self):
        self.redis.close()


class Store(Database):
    client = StoreClient
    port = 6379
    run = {"workload": "set"}

    def healthy(self, node):
        with connect(node) as connection:
            return connection.ping()
