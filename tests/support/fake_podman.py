"""The program that `FakeEngine` installs as `podman`. It starts often, so it imports little."""

from __future__ import annotations

import json
import os
import sys
import time
from datetime import UTC, datetime

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

STATUS = {"kill": "exited", "stop": "exited", "start": "running", "pause": "paused", "unpause": "running"}
LISTENING = "0: 00000000:0050 00000000:0000 0A"
"""The output of every command in a container's network: a row of /proc/net/tcp."""


def container(id: str, status: str = "running", **labels: str) -> dict[str, Any]:
    """`labels`: `project` and `service` of Compose, `file` with the path of its file, and others by name."""
    compose = {"project": "project", "service": "service", "file": "project.config_files"}
    return {
        "Id": id,
        "State": {"Status": status, "Pid": 7, "ExitCode": 0, "StartedAt": "2020-01-01T00:00:00Z"},
        "Config": {
            "Labels": {
                f"com.docker.compose.{compose[name]}" if name in compose else name: value
                for name, value in labels.items()
            }
        },
        "HostConfig": {"RestartPolicy": {"Name": "no"}},
        "Mounts": [],
        "NetworkSettings": {
            "Networks": {"net": {"IPAddress": "127.0.0.1", "IPPrefixLen": 8, "Gateway": "127.0.0.1"}},
            "Ports": {},
        },
    }


def replace(directory: str, state: dict[str, Any]) -> None:
    fresh = f"{directory}/state.{os.getpid()}"
    with open(fresh, "w") as file:
        json.dump(state, file)
    os.replace(fresh, f"{directory}/state.json")


def labelled(found: dict[str, Any], words: list[str]) -> bool:
    """Whether a container has the label that follows `--filter`."""
    if "--filter" not in words:
        return True
    name, _, value = words[words.index("--filter") + 1].removeprefix("label=").partition("=")
    labels = found["Config"]["Labels"]
    return name in labels and value in ("", labels[name])


def await_exit(id: str) -> None:
    """The test decides when a slow container exits."""
    while True:
        with open(f"{os.path.dirname(__file__)}/state.json") as file:
            if not json.load(file)["containers"][id]["State"]["Pid"]:
                return
        time.sleep(0.05)


def answer(state: dict[str, Any], words: list[str]) -> int:
    known, ids = state["containers"], [word for word in words[1:] if word in state["containers"]]
    match words:
        case ["ps", *_]:
            print("\n".join([id for id, found in known.items() if labelled(found, words)]))
        case ["inspect", *_]:
            print(json.dumps([known[id] for id in ids]))
            if len(ids) < len(words) - 3:
                print("Error: no such container", file=sys.stderr)
                return 125
        case ["volume", "ls", *_]:
            print("\n".join(state["volumes"]))
        case ["rm", *_]:
            for id in ids:
                del known[id]
        case ["run", *_] if "--privileged" in words and state["refuses_privileges"]:
            print("operation not permitted", file=sys.stderr)
            return 125
        case ["run", *_]:
            labels = [words[at + 1].partition("=") for at, word in enumerate(words) if word == "--label"]
            known["helper"] = container("helper", **{name: value for name, _, value in labels})
            known["helper"]["State"]["StartedAt"] = datetime.now(UTC).isoformat()
            print("helper")
        case ["exec", _, "sh", "-c", script, *arguments] if "undo.jsonl" in script:
            state.setdefault("undo", []).extend(arguments[1:])
            print("\n".join(state["undo"]), end="")
        case ["exec", *_]:
            print(f"{LISTENING}\nEND 0\n" * sys.stdin.read().count('echo "END'), end="")
        case ["compose", *_, "config"]:
            print(json.dumps({"services": state["services"]}))
        case ["images", *_]:
            print("\n".join(state["images"]))
        case ["logs", *_]:
            print("last words")
        case ["stop", "-t", timeout_s, id] if int(timeout_s) > 600 and known[id]["State"].get("IsSlow"):
            await_exit(id)
        case [word, *_] if word in STATUS:
            for id in ids:
                status = STATUS[word]
                if word == "start":
                    known[id]["State"]["StartedAt"] = datetime.now(UTC).isoformat()
                known[id]["State"] |= {"Status": status, "Pid": 0 if status == "exited" else 7}
    return 0


def main() -> int:
    directory = os.path.dirname(__file__)
    with open(f"{directory}/commands", "a") as log:
        log.write(json.dumps(sys.argv[1:]) + "\n")
    with open(f"{directory}/state.json") as file:
        before = file.read()
    state = json.loads(before)
    status = answer(state, sys.argv[1:])
    if state != json.loads(before):
        replace(directory, state)
    return status


if __name__ == "__main__":
    sys.exit(main())
