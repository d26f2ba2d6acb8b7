"""`kv cluster run` and `stop`: the nodes of one directory as processes on this machine."""

from __future__ import annotations

import argparse
import errno
import os
import shlex
import signal
import socket
import subprocess
import time
from contextlib import suppress
from functools import partial
from itertools import combinations
from pathlib import Path
from typing import Final

import msgspec
import trio
from rich.console import Group
from rich.live import Live

from stormcellar import interrupt
from stormcellar.store.child_node import READY_LIMIT_S, lasting_node_command, node_command, ready_address
from stormcellar.store.cli import views
from stormcellar.store.cli.operate import node_report
from stormcellar.store.cli.output import EXIT_FAILED, Output, print_error
from stormcellar.store.cli.reports import NodeReport
from stormcellar.store.cli.supervisor import not_ignored
from stormcellar.store.client.pool import Cluster
from stormcellar.store.config import ConfigError, NodeConfig, load
from stormcellar.store.net.security import PLAIN, Security, secret, tls
from stormcellar.store.owners import lock_owner, port_owner
from stormcellar.store.persistence.files import PRIVATE_FILE, RECORDS, founding_order, make_private
from stormcellar.terminal import Console, Text

CLIENT: Final = "client"
CERTIFICATES: Final = "certs"
SECRET: Final = "secret"
END_S: Final = 5.0
LOOK_EVERY_S: Final = 1.0


class _Child:
    """One node as a child process, which ends together with this process unless it `lasts`."""

    def __init__(self, config: NodeConfig, path: Path, lasts: bool = False) -> None:
        self.config = config
        self.path = path
        self.log = path.with_suffix(".log")
        self.address = config.listen
        make_private(self.log)  # earlier releases made it readable by others
        with open(self.log, "ab", opener=partial(os.open, mode=PRIVATE_FILE)) as log:
            self._log_start = log.tell()
            self.process = subprocess.Popen(
                lasting_node_command(path) if lasts else node_command(path),
                stdin=subprocess.DEVNULL if lasts else subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )

    async def started(self) -> None:
        """Waits until the node listens or has ended."""
        with trio.move_on_after(READY_LIMIT_S):
            address = await ready_address(self.process)
            if address is not None:
                self.address = address

    def ended(self) -> str:
        """How it ended, with its last words in the log."""
        with open(self.log, "rb") as log:
            log.seek(self._log_start)
            lines = log.read().decode(errors="replace").splitlines()
        reason = (lines[-1].partition(f" {self.config.name} ")[2] or lines[-1]) if lines else ""
        status = f"ended with status {self.process.returncode}"
        return f"{status}: {reason}; see {self.log}" if reason else f"{status}; see {self.log}"

    async def end(self) -> None:
        self.process.terminate()
        deadline = trio.current_time() + END_S
        while self.process.poll() is None:
            if trio.current_time() > deadline:
                self.process.kill()
            await trio.sleep(0.02)
        self.let_go()

    def let_go(self) -> None:
        for pipe in (self.process.stdin, self.process.stdout):
            if pipe is not None:
                pipe.close()


Configs = list[tuple[NodeConfig, Path]]


def run(args: argparse.Namespace) -> int:
    """Starts the nodes that are not running yet. Raises `ConfigError` or `SecurityError`."""
    output, configs, security = Output(args.json), _configs(args.directory), _security(args.directory)
    _refuse_copies(configs)
    running = _running(configs)
    configs = [(config, path) for config, path in configs if config.name not in running]
    if not configs:
        remedy = f"kv cluster stop {shlex.quote(str(args.directory))}"
        return output.fail(f"all nodes are running already; to end them: {remedy}", "unavailable", True)
    if taken := _taken_port(configs):
        return output.fail(taken, "unavailable", True)
    if running and not output.json:
        print_error(f"already running, and left alone: {', '.join(running)}")
    if args.detach:
        return interrupt.run(_detach, configs, security, output)
    try:
        return interrupt.run(_run, configs, security, output)
    except KeyboardInterrupt:  # before `_run` handles signals
        return 0


def _configs(directory: Path) -> Configs:
    """Raises `ConfigError`."""
    paths = sorted(directory.glob("*.toml"), key=lambda path: (len(path.name), path.name))
    if not paths:
        raise ConfigError(f"{directory} has no NAME.toml; create them with 'kv cluster init'")
    return [(load(path), path) for path in paths]


def _refuse_copies(configs: Configs) -> None:
    """Raises `ConfigError`, because a copy would pass for a node that is running already."""
    for (first, first_path), (second, second_path) in combinations(configs, 2):
        if first.name == second.name or first.data.resolve() == second.data.resolve():
            raise ConfigError(
                f"{second_path} describes the same node as {first_path}; give it its own name and data"
            )


def _taken_port(configs: Configs) -> str:
    """A sentence about the first address at which somebody listens already, or nothing. No node may start
    then, because it would take that program for its peer."""
    for config, path in configs:
        for key, address in config.ports.items():
            try:
                family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
                socket.create_server(address, family=family).close()
            except OSError as error:
                if error.errno == errno.EADDRINUSE:  # the node itself reports other errors
                    owner = port_owner(address.port) or "another program"
                    remedy = f"stop that program, or change '{key}' in {path}"
                    return f"{config.name} cannot listen on {address}, which is taken by {owner}; {remedy}"
    return ""


def _running(configs: Configs) -> dict[str, int]:
    """The processes that hold the locks of the data directories, by the name of their node."""
    return {config.name: owner for config, _ in configs if (owner := lock_owner(_lock(config)))}


def _lock(config: NodeConfig) -> Path:
    return config.data / RECORDS / "LOCK"


def _security(directory: Path) -> Security:
    """The client's side of the authentication that `init` has set up."""
    at = directory / CERTIFICATES
    if (at / "ca.pem").exists():
        return tls(at / f"{CLIENT}.pem", at / f"{CLIENT}.key", at / "ca.pem")
    shared = directory / SECRET
    return secret(shared) if shared.exists() else PLAIN


async def _run(configs: Configs, security: Security, output: Output) -> int:
    """Returns 0 after a signal, 1 if all nodes ended by themselves."""
    children: list[_Child] = []
    store = Cluster([config.listen for config, _ in configs], configs[0][0].cluster, security)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, *not_ignored(signal.SIGHUP)) as signals:
        try:
            for config, path in configs:
                children.append(_Child(config, path))
        except OSError as error:
            await _end(children)
            return output.fail(f"a node cannot be started: {error}", "not-sent", True)
        try:
            async with trio.open_nursery() as nursery:

                async def end_at_signal() -> None:
                    async for _ in signals:
                        nursery.cancel_scope.cancel()

                nursery.start_soon(end_at_signal)
                await _start(children)
                await _watch(children, store, output)
                nursery.cancel_scope.cancel()
                return EXIT_FAILED
        finally:
            await _end(children)
            await store.close()
    return 0


async def _start(children: list[_Child]) -> None:
    """Waits until each node listens, or has ended."""
    async with trio.open_nursery() as nursery:
        for child in children:
            nursery.start_soon(child.started)


async def _end(children: list[_Child]) -> None:
    with trio.CancelScope(shield=True):
        async with trio.open_nursery() as nursery:
            for child in children:
                nursery.start_soon(child.end)


async def _watch(children: list[_Child], store: Cluster, output: Output) -> None:
    """Shows the state of the nodes until all have ended."""
    console = Console()
    if output.json or not console.is_terminal:
        await _watch_plainly(children, store, output)
        return
    since = time.monotonic()
    with Live(console=console, auto_refresh=False, transient=False) as live:
        while any(child.process.poll() is None for child in children):
            reports = [await _look(store, child) for child in children]
            up_s = int(time.monotonic() - since)
            note = Text(f"up {up_s // 60}:{up_s % 60:02}; ctrl-C ends all nodes", style="dim")
            live.update(Group(views.cluster_view(reports), note), refresh=True)
            await trio.sleep(LOOK_EVERY_S)


async def _watch_plainly(children: list[_Child], store: Cluster, output: Output) -> None:
    """Prints a line (JSON with --json) when a node serves and when it ends. The nodes are announced in their
    order, unless one is late."""
    deadline = trio.current_time() + READY_LIMIT_S
    late: list[_Child] = []
    for child in children:
        while child.process.poll() is None:
            problem = _obstacle(child, await _look(store, child))
            if not problem:
                _say(output, child, "serves", f"serves at {child.address}")
                break
            if trio.current_time() > deadline:
                print_error(problem)
                late.append(child)
                break
            await trio.sleep(0.05)
    running = list(children)
    while running:
        await trio.sleep(LOOK_EVERY_S if late else 0.1)
        for child in list(running):
            if child.process.poll() is not None:
                running.remove(child)
                _say(output, child, "ended", child.ended())
            elif child in late and not _obstacle(child, await _look(store, child)):
                late.remove(child)
                _say(output, child, "serves", f"serves at {child.address}")


def _say(output: Output, child: _Child, event: str, text: str) -> None:
    name, pid = child.config.name, child.process.pid
    document = {"node": name, "event": event, "address": str(child.address), "pid": pid}
    print(msgspec.json.encode(document).decode() if output.json else f"{name} {text}", flush=True)


async def _look(store: Cluster, child: _Child) -> NodeReport:
    """A node that has exited is not asked, because somebody else may have its port by now."""
    if child.process.poll() is None:
        report = await node_report(store, child.address, child.config.name, 0.5)
        if child.process.poll() is None:
            return report
    return NodeReport(child.address, None, child.ended(), child.config.name)


def _obstacle(child: _Child, report: NodeReport) -> str:
    """A sentence that says why the node does not serve yet, or nothing if it does."""
    if report.status is None:
        why = "does not answer"
    elif report.status.get("awaits_peers"):  # they may know that its data are outdated
        why = "has not heard from its peers"
    elif report.status.get("standing") == "empty":
        order = shlex.quote(str(founding_order(child.config.data)))
        why = f"has no data; to begin a new cluster, create the file {order}, and start the nodes again"
    elif not report.status["serves"]:
        why = f"does not serve: {report.status.get('why_not')}"
    else:
        return ""
    return f"{child.config.name} {why}; see {child.log}"


# In the background -----------------------------------------------------------------------------------


async def _detach(configs: Configs, security: Security, output: Output) -> int:
    """Returns when all nodes serve. If one does not, all are ended."""
    children: list[_Child] = []
    store = Cluster([config.listen for config, _ in configs], configs[0][0].cluster, security)
    try:
        for config, path in configs:
            children.append(_Child(config, path, lasts=True))
        await _start(children)
        if problem := await _problem(store, children):
            stopped = ", ".join([child.config.name for child in children])
            return output.fail(f"{problem}; so this command has stopped {stopped}", "unavailable", True)
        nodes = [
            {"node": child.config.name, "address": str(child.address), "pid": child.process.pid}
            for child in children
        ]
        while children:
            children.pop().let_go()
        return output.answer(
            {"nodes": nodes}, "".join([f"{n['node']} serves at {n['address']}\n" for n in nodes])
        )
    except OSError as error:
        return output.fail(f"a node cannot be started: {error}", "not-sent", True)
    finally:
        await _end(children)
        await store.close()


async def _problem(store: Cluster, children: list[_Child]) -> str:
    """Waits until all nodes serve. Returns a sentence if one has ended, or does not serve in time. A node
    that has left the cluster is no problem, so it is only stopped and removed from the `children`."""
    deadline = trio.current_time() + READY_LIMIT_S
    while True:
        problem = ""
        for child in list(children):
            report = await _look(store, child)
            if child.process.poll() is not None:
                return f"{child.config.name} {child.ended()}"
            if report.status is not None and report.status.get("standing") == "left":
                print_error(f"{child.config.name} has left the cluster, so you can remove {child.path}")
                await child.end()
                children.remove(child)
            else:
                problem = _obstacle(child, report) or problem
        if not problem or trio.current_time() > deadline:
            return problem
        await trio.sleep(0.05)


def stop(args: argparse.Namespace) -> int:
    """Ends the nodes that hold the locks of the data directories."""
    configs = _configs(args.directory)
    locks, running = {config.name: _lock(config) for config, _ in configs}, _running(configs)
    for owner in running.values():
        with suppress(ProcessLookupError):
            os.kill(owner, signal.SIGTERM)
    deadline = time.monotonic() + END_S
    for name, owner in running.items():
        while lock_owner(locks[name]) == owner:
            if time.monotonic() > deadline:
                with suppress(ProcessLookupError):
                    os.kill(owner, signal.SIGKILL)
            time.sleep(0.02)
    text = "".join([f"{name} ended\n" for name in running]) or f"no node of {args.directory} runs\n"
    return Output(args.json).answer({"ended": list(running)}, text)
