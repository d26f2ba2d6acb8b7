from stormcellar.systems.compatible.redis import RedisCompatible


class Kvrocks(RedisCompatible):
    def commands(self, node, nodes):
        place = f"--bind {node.listen} --port {node.port} --dir {node.data} --log-dir stdout"
        return {"server": f"kvrocks {place} --rocksdb.write_options.sync yes"}
