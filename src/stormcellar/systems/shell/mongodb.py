"""Requests for `mongosh`."""

import json
from collections.abc import Sequence
from shlex import join
from typing import Any

from bson import json_util

from stormcellar.systems import Node
from stormcellar.systems.clients.mongodb_databases import OF_ADMIN, WITH_WRITE_CONCERN, parsed
from stormcellar.systems.shell.scripted import compact_json

FUNCTIONS = r"""needs mongosh
js() {  # ADDRESSES DATABASE CODE
  local options='directConnection=true&readPreference=nearest'
  [[ $1 = *,* ]] && options=replicaSet=main
  cat >request.js <<EOF
db = connect("mongodb://__system:***@$1/$2?authSource=local&$options");
function run(command, database = db) {
  const response = database.runCommand(EJSON.deserialize(command, {relaxed: false}));
  if (response.writeErrors || response.writeConcernError) throw new Error(EJSON.stringify(response));
  return response;
}
function list(documents) { print(documents.map(each => EJSON.stringify(each)).sort().join("\n")); }
$3
EOF
  HOME=$PWD timeout --foreground 60 mongosh --nodb --norc --quiet request.js
}
HOME=$PWD mongosh --nodb --norc --quiet --eval 'disableTelemetry()'"""


def request(
    mongo: Any, settings: Any, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]
) -> str:
    """`settings` are those of the replica set."""
    members, concern = ",".join(each.address for each in nodes), {"w": mongo.write}
    match method, *arguments:
        case ["open"]:
            return FUNCTIONS
        case ["once"]:
            hosts = [{"_id": number, "host": each.address} for number, each in enumerate(nodes)]
            config = {"_id": "main", "members": hosts, "settings": settings}
            initiate = _run(nodes[0].address, "admin", replSetInitiate=config)
            return f"{initiate} &&\n  within 60 {_run(members, mongo.database, create='values')}"
        case "execute", space, command:
            documents = [parsed(text) for text in command.replace("D0", space).split(" ; ")]
            if len(documents) > 1:
                return join(["js", members, space, _transaction(documents, concern)])
            verb = next(iter(documents[0]))
            extra = {"writeConcern": concern} if verb in WITH_WRITE_CONCERN else {}
            return _run(members, "admin" if verb in OF_ADMIN else space, **documents[0] | extra)
        case "dump", space, _, name, "documents" | "indexes" as part, *_:
            read = "find().toArray()" if part == "documents" else "getIndexes()"
            return join(["js", node.address, space, f"list(db.getCollection({json.dumps(name)}).{read})"])
        case "dump", space, *_:
            return join(["js", node.address, space, "list(db.getCollectionInfos())"])
        case "read", key:
            read = f"list([db.values.findOne({compact_json({'_id': key})})?.value])"
            return join(["js", members, mongo.database, read])
        case "add" | "write", key, value:
            change = {"$addToSet" if method == "add" else "$set": {"value": value}}
            updates = [{"q": {"_id": key}, "u": change, "upsert": True}]
            return _run(members, mongo.database, update="values", updates=updates, writeConcern=concern)
        case ["healthy"]:
            return _run(node.address, "admin", ping=1)
        case ["step_down"]:
            return _run(members, "admin", replSetStepDown=2, secondaryCatchUpPeriodSecs=1, force=True)
        case ["compact"]:
            return _run(node.address, mongo.database, compact="values", force=True)
        case ["fsync"]:
            return _run(node.address, "admin", fsync=1)
    return ""


def _run(addresses: str, database: str, /, **command: Any) -> str:
    return join(["js", addresses, database, f"run({json_util.dumps(command)})"])


def _transaction(documents: Sequence[dict[str, Any]], concern: Any) -> str:
    lines = [
        "session = db.getMongo().startSession()",
        f"session.startTransaction({compact_json({'writeConcern': concern})})",
    ]
    for document in documents:
        verb = next(iter(document))
        database = '"admin"' if verb in OF_ADMIN else "db.getName()"
        if verb in ("commitTransaction", "abortTransaction"):
            lines.append(f"session.{verb}()")
        else:
            lines.append(f"run({json_util.dumps(document)}, session.getDatabase({database}))")
    return "; ".join([*lines, "session.endSession()"])
