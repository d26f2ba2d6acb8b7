"""MongoDB: a replica set, whose primary takes all reads and writes.

In containers it may also be a single server.

It leaves out sharding, arbiters, changes of the members, initial syncs, backups, the isolation of queries by
other fields than `_id`, change streams, users, expiring documents, the counts and sizes that a collection
reports, damaged files and large values.
"""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from typing import Any, Literal

from pymongo import MongoClient, ReadPreference, WriteConcern, timeout
from pymongo.errors import (
    ConfigurationError,
    NotPrimaryError,
    OperationFailure,
    PyMongoError,
    ServerSelectionTimeoutError,
)
from pymongo.read_concern import ReadConcern

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.systems import (
    Answer,
    Behaviour,
    Example,
    Namespace,
    Node,
    Refused,
    TransactionalClient,
    WrongSetting,
    fault,
)
from stormcellar.systems.clients.mongodb_databases import dump_database, execute_in
from stormcellar.systems.clients.overrides import call_with_new_options
from stormcellar.systems.commands import mongodb as mongodb_commands
from stormcellar.systems.shell import mongodb as mongodb_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

OPTIONS: Any = {"timeoutMS": 1000, "retryWrites": False, "retryReads": False}
RETRYING: Any = {"retryWrites": True, "connect": False}
ELECTION = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500, "heartbeatTimeoutSecs": 1}
DENIED = (13, 18)
"""The codes of the errors Unauthorized and AuthenticationFailed."""
NODE_NOT_FOUND = 74
INITIATE_TRIES = 10
PRIMARY_S = 15
"""The time that a replica set in containers gets to be initiated and to elect a primary."""
FAILOVER_S = 20
"""The time for which a client repeats a request. That outlasts most faults, because the client may only learn
of the new primary once the old one responds again."""
RETRY_PAUSE_S = 0.05
LOST_ONE_IN = 2
LOST_FOR_S = 2
"""The time for which a client would have waited for a response that is lost."""
HEARTBEAT_MS = 2000
"""MongoDB's own interval."""
TASK_MS = 5000
"""The timeout for an operator's command."""
MODIFY = {"$inc": {"changes": 1}}
"""An update that leaves its document as it is does not reach the other members, so a former primary could
acknowledge it."""
SINGLE_DOCUMENT = ("register", "kv", "set", "set-full", "monotonic")
"""The workloads without transactions."""
COMMAND_S = 10
CATCH_UP_S = 1
TRANSACTION_S = 30
"""The time after which the server aborts an abandoned transaction, whose locks would block a dump."""
INDEXES: Mapping[str, Any] = {"indexed": [("value", 1), ("changes", -1)], "wildcard": [("$**", 1)]}
"""The further index of each kind of collection that has one."""
CLUSTERED_SINCE = [5, 3]


class MongoDBClient(TransactionalClient):
    find_and_modify = Behaviour()
    """Each change is a `findAndModify` instead of an `update`."""
    retryable_writes = Behaviour(workloads=SINGLE_DOCUMENT)
    """The driver repeats a change after an error, until the failover has ended."""
    causal_reads = Behaviour(workloads=SINGLE_DOCUMENT)
    """Each read is repeated at a secondary, in a causal session, which must not go back in time."""
    repeated_commits = Behaviour(workloads=["list-append", "rw-register", "bank"])
    """A commit of changes is repeated until its outcome is known, as MongoDB's manual advises. The
    client also ignores the first response to some commits, as if the network had lost it."""

    script = mongodb_commands.script

    _retrying: Any = None
    _commits = 0
    _has_changes = False

    def open(self) -> None:
        self.mongo, self.via = self.pool()
        self.session = self.mongo.start_session(causal_consistency=False)
        self.values = self.mongo[self.database.database].values
        self.is_misled = False

    def pool(self, retries: bool = False) -> tuple[Any, str]:
        """See `MongoDB.pool`."""
        return call_with_new_options(self.database.pool, self.nodes, retries=retries)  # type: ignore[no-any-return]

    @contextmanager
    def request(self) -> Iterator[None]:
        """A client that is connected to one server directly looks for the primary again after an error."""
        if self.is_misled and not self.session.in_transaction:
            self.close()
            self.open()
        try:
            with refusals():
                yield
        except ConfigurationError as error:
            if not self.database.renew_pools(self.mongo):
                raise
            self.is_misled = True
            raise ConnectionError(f"the connection is from the server's start: {error}") from None
        except (Refused, PyMongoError):
            self.is_misled = bool(self.via)
            raise

    def close(self) -> None:
        self.session.end_session()

    def execute(self, space: Namespace, command: str) -> None:
        with self.request(), timeout(COMMAND_S):
            execute_in(self.mongo, space, command, self.database.write)

    def dump(self, space: Namespace) -> dict[str, Any]:
        with timeout(COMMAND_S):
            return dump_database(self.database.member_pool(self.node), space)

    def is_caught_up(self, space: Namespace) -> bool:
        """Whether this node has applied the primary's last write, and knows that a majority has it."""
        with self.request():
            last_write = self.mongo.admin.command("hello").get("lastWrite")
        if last_write is None:  # a single server, or a router
            return len(self.nodes) == 1
        wanted, deadline_s = last_write["opTime"], time.monotonic() + CATCH_UP_S
        while time.monotonic() < deadline_s:
            state = self.database.member_pool(self.node).admin.command("hello")
            reached = state.get("lastWrite", {}).get("majorityOpTime")
            if reached and (reached["t"], reached["ts"]) >= (wanted["t"], wanted["ts"]):
                return True
            time.sleep(RETRY_PAUSE_S)
        return False

    def read(self, key: str) -> Any:
        with self.request():
            if self.session.in_transaction:
                return _find(self.values, key, self.session)[0]
            if self.causal_reads:
                value, host = self._read_causally(key)
            else:
                value, host = _find(self.values, key, self.session)
            return Answer(value, via=self.via or self.database.names[host])

    def _read_causally(self, key: str) -> tuple[Any, str]:
        """The first read only tells the session the time. A linearizable read cannot follow another one in a
        causal session, so each gets a new session."""
        secondary = self.values.with_options(
            read_preference=ReadPreference.SECONDARY_PREFERRED, read_concern=ReadConcern("majority")
        )
        with self.mongo.start_session(causal_consistency=True) as session:
            _find(self.values, key, session)
            return _find(secondary, key, session)

    def write(self, key: str, value: Any) -> None:
        self.update(key, {"$set": {"value": value}, **MODIFY})

    def append(self, key: str, element: Any) -> None:
        self.update(key, {"$push": {"value": element}})

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return not self._has_matched(key, {"$setOnInsert": {"value": new}})
        return self._has_matched(key, {"$set": {"value": new}, **MODIFY}, upsert=False, value=old)

    def add(self, key: str, element: Any) -> None:
        self.update(key, {"$addToSet": {"value": element}})

    def _has_matched(self, key: str, change: Any, upsert: bool = True, **condition: Any) -> bool:
        result = self.update(key, change, upsert, **condition)
        return result is not None if self.find_and_modify else bool(result.matched_count)

    def update(self, key: str, change: Any, upsert: bool = True, **condition: Any) -> Any:
        """Returns the driver's result, which is the earlier document for `findAndModify`."""
        method = "find_one_and_update" if self.find_and_modify else "update_one"
        query = {"_id": key, **condition}
        self._has_changes = True
        if self.retryable_writes and not self.session.in_transaction:
            return self._update_with_retries(method, query, change, upsert)
        with self.request():
            return getattr(self.values, method)(query, change, upsert=upsert, session=self.session)

    def _update_with_retries(self, method: str, query: Any, change: Any, upsert: bool) -> Any:
        """No error is a refusal here, because an earlier attempt may have succeeded."""
        if self._retrying is None:
            self._retrying = self.pool(retries=True)[0][self.database.database].values
        try:
            with timeout(FAILOVER_S):
                return getattr(self._retrying, method)(query, change, upsert=upsert)
        except PyMongoError:
            self._retrying = None  # a pool that leads to one server may no longer lead to the primary
            raise

    @contextmanager
    def begin(self) -> Iterator[None]:
        with self.request():
            started = self.session.start_transaction(
                ReadConcern("snapshot"), WriteConcern(self.database.write)
            )
        self._has_changes = False
        with started:
            yield
            if self.repeated_commits and self._has_changes:
                self._commit_until_known()

    def _commit_until_known(self) -> None:
        deadline = time.monotonic() + FAILOVER_S
        self._commits += 1
        is_lost = self._commits % LOST_ONE_IN == 0
        while True:
            try:
                self.session.commit_transaction()
            except PyMongoError as error:
                is_unknown = error.timeout or error.has_error_label("UnknownTransactionCommitResult")
                if self.is_aborted(error) or not is_unknown or time.monotonic() > deadline:
                    raise
                time.sleep(RETRY_PAUSE_S)
                continue
            if not is_lost:
                return
            is_lost = False
            time.sleep(LOST_FOR_S)

    def is_aborted(self, error: Exception) -> bool:
        return isinstance(error, PyMongoError) and error.has_error_label("TransientTransactionError")


def _find(values: Any, key: str, session: Any) -> tuple[Any, str]:
    """The value of the key, and the host that has returned it."""
    found = values.find({"_id": key}, session=session).limit(-1)
    return next(found, {"value": None})["value"], found.address[0]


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


def checkpoint_option(checkpoint_s: int) -> str:
    """The option of `mongod` for the time between two checkpoints, or nothing for its default."""
    return f"--syncdelay {checkpoint_s}" if checkpoint_s else ""


def election_settings(election_ms: int) -> Mapping[str, int]:
    """The settings of a replica set with this election timeout, where 0 stands for our default."""
    if not election_ms:
        return ELECTION
    return {
        "electionTimeoutMillis": election_ms,
        "heartbeatIntervalMillis": min(election_ms // 4, HEARTBEAT_MS),
        "heartbeatTimeoutSecs": max(1, election_ms // 1000),
    }


class MongoDB(ScriptedDatabase):
    """`write` is the write concern (1 or majority), `read` the read concern."""

    client, port, peer_ports = MongoDBClient, 27017, (27017,)
    every_node_serves = True
    programs, libraries = ("mongod",), ("pymongo",)
    conda_package = "mongodb"
    run = {
        "nodes": 3,
        "faults": "partition:isolate@primary",
        "fault-interval": 10,
        "op-timeout": FAILOVER_S + 1,
    }
    search_nodes = (1, 3, 3)
    search_settings = {
        "checkpoint_s": (1, 1, 0),
        "collection": ("plain", "clustered", "indexed", "wildcard"),
        "compressor": ("snappy", "zstd", "none"),
        "directories": (False, True),
        "batch_entries": (0, 2),
    }
    search_timeouts = {"election_ms": 1000}
    switchover_fault = "step-down"
    vendor_timeouts = {"election_ms": 10_000}
    server_settings = ("election_ms", "checkpoint_s", "compressor", "directories", "batch_entries")
    election_ms = checkpoint_s = batch_entries = 0
    collection, compressor, directories = "plain", "snappy", False
    namespaces_per_round = 60
    _connect_to_single: Any = None
    retrying: Any = None
    """The pool for retryable writes. If a subclass's `once` makes none, its `mongo` serves for them, too."""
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
        election_ms: int = 0,
        checkpoint_s: int = 0,
        collection: Literal["plain", "clustered", "indexed", "wildcard"] = "plain",
        compressor: Literal["snappy", "zstd", "zlib", "none"] = "snappy",
        directories: bool = False,
        batch_entries: int = 0,
    ) -> None:
        """`user`, `password`, `auth_source` and `port` are for containers, where they replace what the
        container says. `election_ms` is the election timeout, or 0 for two seconds. `checkpoint_s` is the
        time between two checkpoints, or 0 for MongoDB's default.

        `collection` is the kind that the modelled workloads use. `compressor` is for the collections and the
        journal. With `directories`, each database has its own, with another one for its indexes. A secondary
        applies up to `batch_entries` of the oplog at once, where 0 stands for MongoDB's default.

        The modelled workloads keep their documents in the collection `values` of the `database`."""
        self.collection, self.compressor = collection, compressor
        self.directories, self.batch_entries = directories, batch_entries
        self.election_ms, self.checkpoint_s = election_ms, checkpoint_s
        self.database, self.given = database, (user, password, auth_source, port)
        self.login: dict[str, str] | None = None
        """The user in containers. It is empty if the server asks for none."""
        self.direct: dict[tuple[str, int], Any] | None = None
        """A pool for each address, if the driver cannot find the primary by itself."""
        self._direct_retrying: dict[tuple[str, int], Any] = {}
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
        self.direct, self._direct_retrying = {}, {}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if any(self.given):
            raise WrongSetting("user, password, auth_source and port are settings for containers only")
        return {"key": self.secret}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {
            "mongod": f"mongod --replSet main --dbpath {node.data} --bind_ip {node.listen} "
            f"--port {node.port} --nounixsocket --oplogSize 64 --wiredTigerCacheSizeGB 0.25 "
            f"--keyFile {node.home}/key {checkpoint_option(self.checkpoint_s)} {self._storage_options()} "
            f"--setParameter transactionLifetimeLimitSeconds={TRANSACTION_S} "
            "--setParameter oplogNetworkTimeoutBufferSeconds=1"  # a secondary soon leaves a silent primary
        }

    def _storage_options(self) -> str:
        options = [
            f"--wiredTiger{part}Compressor {self.compressor}" for part in ("CollectionBlock", "Journal")
        ]
        if self.directories:
            options.append("--directoryperdb --wiredTigerDirectoryForIndexes")
        if self.batch_entries:
            options.append(f"--setParameter replBatchLimitOperations={self.batch_entries}")
        return " ".join(options)

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        members = [{"_id": i, "host": node.at(27017)} for i, node in enumerate(nodes)]
        config = {"_id": "main", "members": members, "settings": election_settings(self.election_ms)}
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

    def adapt(self, plan: Plan) -> None:
        self._plan = plan

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Refuses a run that would harm the data of servers which were running before it."""
        from stormcellar.systems.urls.hazards.guard import Guard  # few runs need these
        from stormcellar.systems.urls.mongodb import MongodbConnection
        from stormcellar.systems.urls.url import Endpoint, Url

        def connect(node: Node, timeout_s: float) -> MongodbConnection:
            login = self._user()
            options = (("directConnection", "true"), ("authSource", login.get("authSource", "admin")))
            user, password = login.get("username", ""), login.get("password", "")
            url = Url("mongodb", user, password, (Endpoint(node.host, node.port),), self.database, options)
            return MongodbConnection(url, "values", timeout_s)

        Guard(self._plan, connect).protect(nodes)

    def once(self, nodes: Sequence[Node]) -> None:
        self.names = {node.host: node.name for node in nodes}
        self.concerns = {"w": self.write, "readConcernLevel": self.read}
        if self.direct is None:
            hosts = [node.at(27017) for node in nodes]  # all clients share one pool, as in an application
            options = {"replicaSet": "main", **self.concerns}
            if len(nodes) == 1:  # a sweep restores earlier terms, whose primary the driver would reject
                options["directConnection"] = True
                self._connect_to_single = partial(self.connect, hosts, **options)
            self.mongo = self.connect(hosts, **options)
            self.retrying = self.connect(hosts, **options, **RETRYING)
        else:
            self.find_layout(nodes)
        database = self.pool(nodes)[0][self.database]
        try:
            with timeout(60):
                if "values" not in database.list_collection_names():
                    self._create_values(database)
        except OperationFailure as error:
            raise denial(error) from None

    def renew_pools(self, used: Any) -> bool:
        """A direct connection that was made while the server started never learns that it has sessions. So
        the pools of a single node are replaced, unless that has happened since the client got the `used` one.
        Returns False for other deployments."""
        if self._connect_to_single is not None and used is self.mongo:
            self.mongo, self.retrying = self._connect_to_single(), self._connect_to_single(**RETRYING)
        return self._connect_to_single is not None

    def _create_values(self, database: Any) -> None:
        """A release without clustered collections gets a plain one, so that a search also works there."""
        options = {}
        if (
            self.collection == "clustered"
            and database.command("buildInfo")["versionArray"] >= CLUSTERED_SINCE
        ):
            options["clusteredIndex"] = {"key": {"_id": 1}, "unique": True}
        values = database.create_collection("values", **options)
        if self.collection in INDEXES:
            values.create_index(INDEXES[self.collection])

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

    def pool(self, nodes: Sequence[Node], retries: bool = False) -> tuple[Any, str]:
        """A pool of connections, and the name of its node if it leads to only one. With `retries`, its writes
        are retryable.

        The members of a replica set in containers know each other by names that mean nothing on this machine,
        or by `localhost`, which means something else. So their clients must not follow those names."""
        if self.direct is None:
            return self.retrying if retries and self.retrying is not None else self.mongo, ""
        terms = {}
        for node in nodes if len(nodes) > 1 else ():
            with suppress(PyMongoError), timeout(0.25):
                if (hello := self.direct_pool(node).admin.command("hello"))["isWritablePrimary"]:
                    terms[node] = str(hello.get("electionId"))
        node = max(terms, key=terms.__getitem__, default=nodes[0])
        return self.direct_pool(node, retries), node.name

    def direct_pool(self, node: Node, retries: bool = False) -> Any:
        assert self.direct is not None
        pools = self._direct_retrying if retries else self.direct
        if (address := (node.host, node.port)) not in pools:
            options = {**self.concerns, "retryWrites": retries}
            pools[address] = self.connect([node.address], directConnection=True, **options)
        return pools[address]

    def member_pool(self, node: Node) -> Any:
        """A pool that reads what this node has itself, whatever its role."""
        if node.address not in self._member_pools:
            self._member_pools[node.address] = self.connect([node.address], directConnection=True)
        return self._member_pools[node.address]

    @cached_property
    def _member_pools(self) -> dict[str, Any]:
        return {}

    def healthy(self, node: Node) -> bool:
        try:
            return bool(self.ask(node, "ping"))
        except OperationFailure as error:
            raise denial(error) from None

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "the description cannot tell when its initial sync has ended"

    def primaries(self, nodes: Sequence[Node]) -> Sequence[str]:
        return [node.name for node in nodes if self.ask(node, "hello")["isWritablePrimary"]]

    @fault(needs_peers=True)
    def step_down(self, nodes: Sequence[Node]) -> str:
        """The primary steps down, whichever node was chosen. A secondary gets a second to catch up."""
        return f"{self.depose({node.name: node.address for node in nodes})} has stepped down"

    def depose(self, addresses: Mapping[str, str]) -> str:
        """Makes the primary among these members step down, and returns its name."""
        for name, address in addresses.items():
            with self.connect([address], directConnection=True) as mongo:
                try:
                    state = mongo.admin.command("isMaster")
                except PyMongoError:  # it is down
                    continue
                if state["ismaster"] and "setName" in state:
                    with timeout(TASK_MS / 1000), refusals():
                        mongo.admin.command("replSetStepDown", 2, secondaryCatchUpPeriodSecs=1, force=True)
                    return name
        raise Refused("no replica set has a primary")

    @fault
    def compact(self, node: Node) -> str:
        """The node compacts the collection."""
        with self.connect([node.address], directConnection=True, timeoutMS=TASK_MS) as mongo:
            mongo[self.database].command("compact", "values", force=True)
        return "it has compacted the collection"

    @fault
    def fsync(self, node: Node) -> str:
        """The node flushes its writes to the disk."""
        self.ask(node, "fsync", timeoutMS=TASK_MS)
        return "it has flushed its writes to the disk"

    def ask(self, node: Node, *command: Any, **options: Any) -> Any:
        with self.connect([node.address], directConnection=True, **options) as mongo:
            return mongo.admin.command(*command)

    def connect(self, hosts: Sequence[str], **options: Any) -> Any:
        return MongoClient(hosts, **{**OPTIONS, **self._user(), **options})

    def _user(self) -> dict[str, str]:
        """Unless a container has another login, the user that the members are for each other."""
        member = {"username": "__system", "password": self.secret, "authSource": "local"}
        return member if self.login is None else self.login

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return mongodb_shell.request(
            self, election_settings(self.election_ms), method, arguments, node, nodes
        )
