"""A fault agent with a few harmless operations, for tests of its general behaviour."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from stormcellar.harness.cluster import agent_bundle
from stormcellar.harness.hosts.netns import state
from stormcellar.harness.hosts.netns.lab import Lab
from tests.support.machine import family

TABLE: Final = '''
import os, subprocess, time
from pathlib import Path

from stormcellar.harness.hosts.agent import controller_address
from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.linux.proc import identify, inspect_process


def mark(context, args):
    """A file, for as long as it is not undone."""
    context.undo.add("mark", args)
    Path(args["path"]).write_text("begun")
    time.sleep(args.get("after_s", 0))
    Path(args["path"]).write_text("marked")
    return {"pid": os.getpid(), "parent": os.getppid(), "session": os.getsid(0)}


def unmark(args):
    path = Path(args["path"])
    if path.exists() and path.read_text() == "stubborn":
        raise HostError(f"{path} is stubborn")
    path.unlink() if path.exists() else None
    return f"{path} was removed"


def daemon(context, args):
    child = subprocess.Popen(["sleep", args["seconds"]])
    pid, start, _ = identify(child.pid)
    context.undo.add("daemon", {"pid": pid, "start": start})
    return {"pid": pid}


def undaemon(args):
    try:
        if inspect_process(args["pid"]).start == args["start"]:
            os.kill(args["pid"], 9)
    except ProcessLookupError:
        pass
    return "the daemon was ended"


def cover(context, args):
    context.require_private_mounts()
    command.run(["mount", "-t", "tmpfs", "tmpfs", args["path"]])
    Path(args["path"], "inside").touch()
    return {"seen": os.listdir(args["path"])}


def hang(context, args):
    context.undo.add("hang", args)
    return {}


def forever(args):
    time.sleep(600)
    return ""


def sleep(context, args):
    time.sleep(args["s"])
    return {}


def broken(context, args):
    raise KeyError("sprocket")


def controller(context, args):
    return {"address": controller_address.find_controller().address}


def refuse(context, args):
    raise HostError("not today")


OPERATIONS = {
    "mark": mark, "daemon": daemon, "cover": cover, "sleep": sleep, "broken": broken, "refuse": refuse,
    "hang": hang, "list": lambda context, args: ["no", "object"], "echo": lambda context, args: args,
    "controller": controller, "nan": lambda context, args: {"value": float("nan")},
}
UNDOERS = {"mark": unmark, "daemon": undaemon, "hang": forever}
'''


def harmless(**changed: bytes) -> agent_bundle.AgentBundle:
    """An agent bundle for hosts, in which modules can be replaced by name."""
    modules = {f"stormcellar/harness/hosts/agent/{name}.py": content for name, content in changed.items()}
    return agent_bundle.pack(
        {**agent_bundle.modules(), "stormcellar/harness/hosts/agent/operations.py": TABLE.encode(), **modules}
    )


def srv(made: Lab, number: int = 0) -> Path:
    """A host's `/srv`, from outside."""
    return made.layout.host_directory(made.layout.hosts[number]) / "srv"


def processes(made: Lab, words: bytes) -> set[int]:
    """Processes in the lab with a command line that begins with `words`, by their number on this machine."""
    there = state.read(made.layout.directory)
    assert there is not None
    found = set()
    for pid in family(there.init.pid):
        with suppress(OSError):
            if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(words):
                found.add(pid)
    return found


def agents(made: Lab) -> set[int]:
    """All processes of fault agents."""
    return processes(made, b"python3\0/srv/stormcellar/hand.pyz")


def cut_sessions(made: Lab) -> int:
    """Kills the sshd processes of present connections, and not the listener; returns how many."""
    serving = [
        pid
        for pid in processes(made, b"sshd: ")
        if b"[listener]" not in Path(f"/proc/{pid}/cmdline").read_bytes()
    ]
    for pid in serving:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return len(serving)


def kill_at_once(pids: Iterable[int]) -> None:
    """Kills all processes at once, so that none can react to the end of another."""
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
