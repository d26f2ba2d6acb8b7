"""MongoDB: a replica set, whose primary takes all reads and writes.

In containers it may also be a single server."""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from pymongo import MongoClient, WriteConcern, timeout
from pymongo.errors import NotPrimaryError, OperationFailure, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern

from stormcellar.install_command import from_conda_forge
from stormcellar.systems import Answer, Database, Example, Node, Refused, TransactionalClient, WrongSetting

OPTIONS: Any = {"timeoutMS": 1000, "retryWrites": False, "retryReads": False}
ELECTION = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500, "heartbeatTimeoutSecs": 1}
DENIED = (13, 18)
"""The codes of the errors Unauthorized and AuthenticationFailed."""
NODE_NOT_FOUND = 74
INITIATE_TRIES = 10
PRIMARY_S = 15
"""The time that a replica set in containers gets to be initiated and to elect a primary."""


class MongoDBClient(TransactionalClient):
    def open(self) -> None:
        self.mongo, self.via = self.database.pool(self.nodes)
        self.session = self.mongo.start_session(causal_consistency=False)
        self.values = self.mongo[self.database.database].values
        self.is_misled = False

    @contextmanager
    def request(self) -> Iterator[None]:
        """A client that is connected to one server directly looks for the primary again after an error."""
        if self.is_misled and not self.session.in_transaction:
            self.close()
            self.open()
        try:
            with refusals():
                yield
        except (Refused, PyMongoError):
            self.is_misled = bool(self.via)
            raise

    def close(self) -> None:
        self.session.end_session()

    def read(self, key: str) -> Any:
        with self.request():
            found: Any = self.values.find({"_id": key}, session=self.session).limit(-1)
            value = next(found, {"value": None})["value"]
            if self.session.in_transaction:
                return value
            return Answer(value, via=self.via or self.database.names[found.address[0]])

    def write(self, key: str, value: Any) -> None:
        self.update(key, {"$set": {"value": value}})

    def append(self, key: str, element: Any) -> None:
        self.update(key, {"$push": {"value": element}})

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return self.update(key, {"$setOnInsert": {"value": new}}).upserted_id is not None
        return bool(self.update(key, {"$set": {"value": new}}, upsert=False, value=old).matched_count)

    def add(self, key: str, element: Any) -> None:
        self.update(key, {"$addToSet": {"value": element}})

    def update(self, key: str, change: Any, upsert: bool = True, **condition: Any) -> Any:
        with self.request():
            return self.values.update_one({"_id": key, **condition}, change, upsert, session=self.session)

    def begin(self) -> Any:
        with self.request():
            return self.session.start_transaction(ReadConcern("snapshot"), WriteConcern(self.database.write))

    def is_aborted(self, error: Exception) -> bool:
        return isinstance(error, PyMongoError) and error.has_error_label("TransientTransactionError")


@contextmanager
def refusals() -> Iterator[None]:
    try:
        yield
    except ServerSelectionTimeoutError as error:
        raise Refused(str(error)) from None
    except NotPrimaryError as error:
        if isinstance(error.details, Mapping) and error.details.get("code") == 10107:  # before it began
            raise Refused(str(error)) from None
        raise


def denial(error: OperationFailure) -> Exception:
    remedy = "--set user=NAME, --set auth_source=NAME, and the password in STORMCELLAR_SECRET"
    said = str(error).partition(", full error")[0].rstrip(".")
    return WrongSetting(f"{said}; the login is set by {remedy}") if error.code in DENIED else error


class MongoDB(Database):
    """`write` is the write concern (1 or majority), `read` the read concern."""

    client, port, peer_ports = MongoDBClient, 27017, (27017,)
    every_node_serves = True
    programs, libraries = ("mongod",), ("pymongo",)
    how_to_install = from_conda_forge("mongodb")
    run = {"nodes": 3, "faults": "partition:isolate@primary", "fault-interval": 10}
    examples = {
        "writes": Example(
            invalid={"set": "write=1"},
            valid={"set": "write=majority"},
            run={"workload": "set", "time-limit": 20},
            about="With write concern 1 a primary that is cut off goes on acknowledging writes. The others "
            "elect a new one, and the old one's writes are rolled back.",
        )
    }

    def __init__(
        self,
        write: str = "majority",
        read: str = "linearizable",
        database: str = "test",
        user: str = "",
        password: str = "",
        auth_source: str = "",
        port: int = 0,
    ) -> None:
        """The last four are for containers, where they replace what the container says."""
        self.database, self.given = database, (user, password, auth_source, port)
        self.login: dict[str, str] | None = None
        """The user in containers. It is empty if the server asks for none."""
        self.direct: dict[tuple[str, int], Any] | None = None
        """A pool for each address, if the driver cannot find the primary by itself."""
        self.write, self.read = int(write) if write.isdigit() else write, read
        self.transactions = "snapshot-isolation" if write == "majority" else "read-uncommitted"

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        user, password, source, port = self.given
        user = user or environment.get("MONGO_INITDB_ROOT_USERNAME", "")
        if "MONGODB_ROOT_PASSWORD" in environment:  # Bitnami's image
            user = user or environment.get("MONGODB_ROOT_USER", "root")
        found = environment.get("MONGO_INITDB_ROOT_PASSWORD") or environment.get("MONGODB_ROOT_PASSWORD", "")
        if user and not (password or self.secret or found):
            raise WrongSetting(f"the password of {user} is not known: put it into STORMCELLAR_SECRET")
        login = {
            "username": user,
            "password": password or self.secret or found,
            "authSource": source or "admin",
        }
        self.secret = password or self.secret
        self.login = login if user else None if self.secret else {}
        in_command = re.search(r"--port[ =](\d+)", " ".join(command))
        self.port = port or (int(in_command[1]) if in_command else type(self).port)
        self.direct = {}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if any(self.given):
            raise WrongSetting("user, password, auth_source and port are settings for containers only")
        return {"key": self.secret}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {
            "mongod": f"mongod --replSet main --dbpath {node.data} --bind_ip {node.listen} "
            f"--port {node.port} --nounixsocket --oplogSize 64 --wiredTigerCacheSizeGB 0.25 "
            f"--keyFile {node.home}/key "
            "--setParameter oplogNetworkTimeoutBufferSeconds=1"  # a secondary soon leaves a silent primary
        }

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        members = [{"_id": i, "host": node.at(27017)} for i, node in enumerate(nodes)]
        config = {"_id": "main", "members": members, "settings": ELECTION}
        self.initiate(nodes[0].address, config)
        others = len(nodes) - 1  # a fault during a member's first copy may end it for good
        while not self.primaries(nodes) or sum(self.ask(n, "hello")["secondary"] for n in nodes) < others:
            time.sleep(0.1)

    def initiate(self, address: str, config: Mapping[str, Any]) -> None:
        """On a busy machine, a member may miss the short timeout of the first heartbeat."""
        with self.connect([address], directConnection=True, timeoutMS=60_000) as mongo:
            for _ in range(INITIATE_TRIES - 1):
                try:
                    mongo.admin.command("replSetInitiate", config)
                    return
                except OperationFailure as error:
                    if error.code != NODE_NOT_FOUND:
                        raise
            mongo.admin.command("replSetInitiate", config)

    def once(self, nodes: Sequence[Node]) -> None:
        self.names = {node.host: node.name for node in nodes}
        self.concerns = {"w": self.write, "readConcernLevel": self.read}
        if self.direct is None:
            hosts = [node.at(27017) for node in nodes]  # all clients share one pool, as in an application
            self.mongo = self.connect(hosts, replicaSet="main", **self.concerns)
        else:
            self.find_layout(nodes)
        database = self.pool(nodes)[0][self.database]
        try:
            with timeout(60):
                if "values" not in database.list_collection_names():
                    database.create_collection("values")
        except OperationFailure as error:
            raise denial(error) from None

    def find_layout(self, nodes: Sequence[Node]) -> None:
        """Waits for a primary among containers."""
        deadline = time.monotonic() + PRIMARY_S
        while not (primaries := self.primaries(nodes)):
            if time.monotonic() > deadline:
                is_initiated = "setName" in self.ask(nodes[0], "hello")
                raise WrongSetting(
                    "no node is the primary: name all members of the replica set in --clients"
                    if is_initiated
                    else "the server has --replSet, but nothing has initiated the replica set: let a health "
                    "check or another service run rs.initiate(), or remove --replSet"
                )
            time.sleep(0.2)
        if "setName" not in self.ask(nodes[0], "hello"):
            if len(primaries) > 1:
                raise WrongSetting("the nodes are no replica set: name one of them in --clients")
            if self.read == "linearizable":  # a single server refuses it, and does not need it
                self.concerns["readConcernLevel"] = "local"

    def pool(self, nodes: Sequence[Node]) -> tuple[Any, str]:
        """A pool of connections, and the name of its node if it leads to only one.

        The members of a replica set in containers know each other by names that mean nothing on this machine,
        or by `localhost`, which means something else. So their clients must not follow those names."""
        if self.direct is None:
            return self.mongo, ""
        for node in nodes:
            if (address := (node.host, node.port)) not in self.direct:
                self.direct[address] = self.connect([node.address], directConnection=True, **self.concerns)
        terms = {}
        for node in nodes if len(nodes) > 1 else ():
            with suppress(PyMongoError), timeout(0.25):
                if (hello := self.direct[node.host, node.port].admin.command("hello"))["isWritablePrimary"]:
                    terms[node] = str(hello.get("electionId"))
        node = max(terms, key=terms.__getitem__, default=nodes[0])
        return self.direct[node.host, node.port], node.name

    def healthy(self, node: Node) -> bool:
        try:
            return bool(self.ask(node, "ping"))
        except OperationFailure as error:
            raise denial(error) from None

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "the description cannot tell when its initial sync has ended"

    def primaries(self, nodes: Sequence[Node]) -> Sequence[str]:
        return [node.name for node in nodes if self.ask(node, "hello")["isWritablePrimary"]]

    def ask(self, node: Node, *command: Any, **options: Any) -> Any:
        with self.connect([node.address], directConnection=True, **options) as mongo:
            return mongo.admin.command(*command)

    def connect(self, hosts: Sequence[str], **options: Any) -> Any:
        """Unless a container has another login, as the user that the members are for each other."""
        member = {"username": "__system", "password": self.secret, "authSource": "local"}
        user: Any = member if self.login is None else self.login
        return MongoClient(hosts, **{**OPTIONS, **user, **options})
