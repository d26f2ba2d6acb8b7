import redis

from stormcellar import Client, Database, Templates


class MyClient(Client):
    script = Templates(
        """
        HSET <key> <field> <number>
        HINCRBYFLOAT <key> <field> <number>
        HDEL <key> <field> <field?>
        COPY <key> <key> <REPLACE|>
        """,
        key="k1 k2",
        field="f1 f2",
        number="0 1 -1.5 inf",
    )

    def open(self):
        self.redis = redis.Redis(self.node.host, self.node.port, socket_timeout=5, retry=None)

    def execute(self, space, command):
        self.redis.select(space.number)
        self.redis.execute_command(*command.split())

    def dump(self, space):
        self.redis.select(space.number)
        return {key: self.redis.hgetall(key) for key in self.redis.scan_iter()}


class MyRedis(Database):
    client = MyClient
    programs = ("redis-server",)
    port = 6379
    run = {"nodes": 1, "cluster": "local"}

    def commands(self, node, nodes):
        place = f"--bind {node.listen} --port {node.port} --protected-mode no --dir {node.data}"
        return {"server": f"redis-server {place} --databases 2048 --appendonly yes --appendfsync always"}

    def request_in_shell(self, method, arguments, node, nodes):
        cli = f"redis-cli -e -h {node.host} -p {node.port}"
        match method, *arguments:
            case "execute", space, command:
                return f"{cli} -n {space.number} {command}"
            case "dump", space:
                return f"{cli} -n {space.number} KEYS '*' | sort"
        return ""
