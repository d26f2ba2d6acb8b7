"""Runs one node as a process, from its configuration until SIGTERM or ctrl-C.

SIGHUP reloads its certificates. Logs go to stderr. stdout gets one JSON line once the node serves.
"""

from __future__ import annotations

import errno
import gc
import json
import logging
import os
import signal
import socket
import sys
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import partial
from importlib.util import find_spec
from typing import Any, Final

import trio

from stormcellar import interrupt
from stormcellar.dialing import plain_reason
from stormcellar.die_with_parent import die_with_parent
from stormcellar.install_command import EXTRAS, install_command
from stormcellar.store import watchdog
from stormcellar.store.config import NodeConfig
from stormcellar.store.core.messages import NODES_MAX
from stormcellar.store.data_directory import Opened, open_records, remedy
from stormcellar.store.logs import event, log_to_stderr
from stormcellar.store.net.address import Address
from stormcellar.store.net.renewal import DAYS_TO_RENEW as DAYS_TO_RENEW
from stormcellar.store.net.renewal import NodeCertificates
from stormcellar.store.net.security import PLAIN, Security, SecurityError, secret
from stormcellar.store.net.server import CONNECTIONS_MAX, REFUSALS_MAX
from stormcellar.store.owners import port_owner
from stormcellar.store.persistence.damage import mark_damaged, quarantine
from stormcellar.store.persistence.storage import FILES_MAX, Damaged, NotOwned, StorageError, Unreadable
from stormcellar.store.runtime import Runtime
from stormcellar.store.stopping import SIGNALS, stop_deadline
from stormcellar.store.web.http import CONNECTIONS_MAX as HTTP_CONNECTIONS_MAX
from stormcellar.store.web.http import PROBES_MAX, WAITING_MAX

if sys.platform != "win32":
    import resource

EXIT_NOT_STARTED: Final = 1
EXIT_DISK: Final = 74
"""EX_IOERR in sysexits.h."""
ENDS: Final = "the node ends, and acknowledges no further writes"
AGREEMENT_S: Final = 30.0
"""How long a node with damaged records waits for its cluster to begin a rebuild."""
LOOK_S: Final = 0.05
BACKLOG: Final = 1024
FILES_NEEDED: Final = (
    CONNECTIONS_MAX
    + REFUSALS_MAX
    + HTTP_CONNECTIONS_MAX
    + WAITING_MAX
    + PROBES_MAX
    + FILES_MAX
    + NODES_MAX
    + 200
)
"""Enough for all connections at their limits, so that they cannot take the file descriptors of the storage
engine, which would end the node. `NODES_MAX` is for links; the rest for logs and the interpreter."""
SWITCH_INTERVAL_S: Final = 0.0005
"""The longest wait of the disk thread for Python's lock. The default of 5 ms showed in latencies."""
GARBAGE_OBJECTS: Final = 50_000
"""The number of new objects after which Python looks for reference cycles, of which requests leave none. With
its default of 700, that took a fifth of a busy node's time."""

_log = logging.getLogger(__name__)


def serve(config: NodeConfig, orphans_end: bool) -> int:
    """Returns the exit status of the process. Errors are logged."""
    if orphans_end:
        die_with_parent()
    log_to_stderr(config.name, config.log)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    files = FILES_NEEDED if config.redis is None else FILES_NEEDED + CONNECTIONS_MAX
    if not _may_open(files):
        _log.error("a node needs %d open files, and the limit (ulimit -Hn) is lower", files)
        return EXIT_NOT_STARTED
    if config.traces is not None and not _has_telemetry():
        _log.error("key 'traces' needs OpenTelemetry's SDK: %s", install_command(EXTRAS["traces"]))
        return EXIT_NOT_STARTED
    try:
        return interrupt.run(_open_and_run, config)
    except KeyboardInterrupt:  # before `_open_and_run` handles signals
        return 0


async def _open_and_run(config: NodeConfig) -> int:
    """Receives signals before it listens, because whoever sees the open port takes the node to be up and may
    stop it. A signal that arrives while the storage opens takes effect afterwards."""
    with (
        trio.open_signal_receiver(*SIGNALS, signal.SIGHUP) as signals,
        stop_deadline(EXIT_DISK),
        ExitStack() as opened,
    ):
        try:
            security, certificates = _security(config)
            sockets = {key: opened.enter_context(_listen(address)) for key, address in config.ports.items()}
        except (OSError, SecurityError) as error:
            _log.error("%s", error)
            return EXIT_NOT_STARTED
        status = 0
        async with trio.open_nursery() as nursery:

            async def follow_signals() -> None:
                async for number in signals:
                    if number == signal.SIGHUP:
                        _reload(certificates)
                    else:
                        nursery.cancel_scope.cancel()

            nursery.start_soon(follow_signals)
            nursery.start_soon(watchdog.keep_reporting)
            if certificates is not None:
                nursery.start_soon(certificates.keep_warning)
            status = await _Process(config, sockets, security, certificates).run()
            nursery.cancel_scope.cancel()
        return status


class _Process:
    """Runs the node on its own records. If those are damaged, it first runs their successor."""

    def __init__(
        self,
        config: NodeConfig,
        sockets: dict[str, socket.socket],
        security: Security,
        certificates: NodeCertificates | None,
    ) -> None:
        self._config = config
        self._sockets = sockets
        self._security = security
        self._certificates = certificates
        self._is_announced = False

    async def run(self) -> int:
        """Returns the exit status after a failure. Otherwise it runs until it is cancelled."""
        try:
            while (opened := await trio.to_thread.run_sync(open_records, self._config)).damage:
                await self._await_rebuild(opened)
            with closing(opened.storage):
                await self._serve(opened)
        except NotOwned as error:
            _log.error("%s", error)
            return EXIT_NOT_STARTED
        except StorageError as error:
            _log.critical("%s", error)
        return EXIT_DISK

    async def _serve(self, opened: Opened) -> None:
        """Only ends with a `StorageError`."""
        try:
            runtime = self._runtime(opened)
            await runtime.run()
            if runtime.disk_error is not None:
                raise runtime.disk_error
        except (Damaged, Unreadable) as error:
            mark_damaged(self._config.data, str(error))
            raise StorageError(f"{error}; {ENDS}; its next start reads all records again") from error
        except NotOwned:
            raise
        except StorageError as error:
            raise StorageError(f"{error}; {ENDS}") from error

    async def _await_rebuild(self, opened: Opened) -> None:
        """Sets the damaged records aside once the cluster has agreed to that. Raises `Damaged` if it does not
        even begin to. While it is still moving their keys, this returns for another look at the records."""
        _log.critical("%s; this node asks its cluster to rebuild it", opened.damage)
        with closing(opened.storage):
            runtime = self._runtime(opened)
            with trio.move_on_after(AGREEMENT_S):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(runtime.run)
                    while not runtime.is_replaced and runtime.disk_error is None:  # noqa: ASYNC110
                        await trio.sleep(LOOK_S)
                    nursery.cancel_scope.cancel()
        await trio.lowlevel.checkpoint()  # a node that is being stopped moves nothing
        if runtime.disk_error is not None:
            raise runtime.disk_error
        if runtime.is_replaced:
            aside = quarantine(self._config.data, datetime.now(UTC).date())
            _log.critical("the cluster rebuilds this node, so the damaged records are set aside as %s", aside)
        elif not runtime.is_being_replaced:
            raise Damaged(
                f"{opened.damage}; no majority has agreed to rebuild this node, so it keeps its records, and "
                f"stops. Start it again when the other nodes serve. If they cannot, {remedy(self._config)}"
            )

    def _runtime(self, opened: Opened) -> Runtime:
        gc.freeze()
        gc.set_threshold(GARBAGE_OBJECTS)
        listen, http, redis = self._sockets["listen"], self._sockets.get("http"), self._sockets.get("redis")
        status = partial(self._status, opened.damage)
        runtime = Runtime(
            self._config, opened.storage, listen, self._security, http, redis, status, opened.has_lost_data
        )
        if not self._is_announced:
            self._is_announced = True
            _say_ready(self._config.name, runtime)
        return runtime

    def _status(self, damage: str) -> dict[str, Any]:
        status: dict[str, Any] = {} if self._certificates is None else dict(self._certificates.status())
        if damage:
            status["damage"] = damage
            status["why_not"] = "its records are damaged, and it waits for a majority to agree on its rebuild"
        return status


def _security(config: NodeConfig) -> tuple[Security, NodeCertificates | None]:
    if config.tls is not None:
        certificates = NodeCertificates(config.name, config.tls.cert, config.tls.key, config.tls.ca)
        return certificates.security, certificates
    return PLAIN if config.secret_file is None else secret(config.secret_file, config.name), None


def _reload(certificates: NodeCertificates | None) -> None:
    if certificates is None:
        _log.warning("SIGHUP only reloads certificates, and this node has none; other changes need a restart")
    else:
        certificates.reload()


def _say_ready(name: str, runtime: Runtime) -> None:
    host, port = runtime.listens
    ready: dict[str, Any] = {"event": "ready", "node": name, "host": host, "port": port}
    if runtime.listens_http is not None:
        ready |= {"http_host": runtime.listens_http.host, "http_port": runtime.listens_http.port}
    if runtime.listens_redis is not None:
        ready |= {"redis_host": runtime.listens_redis.host, "redis_port": runtime.listens_redis.port}
    event(_log, logging.INFO, "serves", at=str(runtime.listens), http=str(runtime.listens_http or "not"))
    watchdog.report_ready()
    line = json.dumps(ready) + "\n"
    try:
        if sys.stdout is not None:
            os.write(sys.stdout.fileno(), line.encode())  # unbuffered, so nothing can fail at exit
    except OSError as error:
        _log.warning("cannot write the ready line to stdout: %s", plain_reason(error))


def _has_telemetry() -> bool:
    try:
        return all(map(find_spec, ("opentelemetry.sdk", "opentelemetry.exporter.otlp.json.file")))
    except ModuleNotFoundError:  # a parent package is missing
        return False


def _may_open(files: int) -> bool:
    """Raises the limit of open files if necessary; whether `files` are allowed."""
    if sys.platform != "win32":
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft != resource.RLIM_INFINITY and soft < files:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
            except ValueError:
                return False
    return True


def _listen(address: Address) -> socket.socket:
    """Raises OSError with a message for users."""
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    try:
        listener = socket.create_server(address, family=family, backlog=BACKLOG)
    except OSError as error:
        owner = port_owner(address.port) if error.errno == errno.EADDRINUSE else ""
        by = f" by {owner}" if owner else ""
        raise OSError(f"cannot listen on {address}: {plain_reason(error)}{by}") from None
    listener.setblocking(False)
    return listener
