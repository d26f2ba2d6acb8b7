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
from collections.abc import AsyncIterator
from contextlib import ExitStack
from datetime import UTC, datetime
from importlib.util import find_spec
from typing import Any, Final

import trio

from stormcellar import interrupt
from stormcellar.dialing import plain_reason
from stormcellar.die_with_parent import die_with_parent
from stormcellar.install_command import EXTRAS, install_command
from stormcellar.store.config import NodeConfig
from stormcellar.store.core.messages import NODES_MAX
from stormcellar.store.logs import event, log_to_stderr
from stormcellar.store.net.address import Address
from stormcellar.store.net.renewal import DAYS_TO_RENEW as DAYS_TO_RENEW
from stormcellar.store.net.renewal import NodeCertificates
from stormcellar.store.net.security import PLAIN, Security, SecurityError, secret
from stormcellar.store.net.server import CONNECTIONS_MAX, REFUSALS_MAX
from stormcellar.store.owners import port_owner
from stormcellar.store.persistence.damage import damage_mark, mark_damaged, quarantine
from stormcellar.store.persistence.files import RECORDS
from stormcellar.store.persistence.storage import (
    FILES_MAX,
    Damaged,
    NotOwned,
    RocksStorage,
    StorageError,
)
from stormcellar.store.runtime import Runtime
from stormcellar.store.stopping import SIGNALS, stop_deadline
from stormcellar.store.web.http import CONNECTIONS_MAX as HTTP_CONNECTIONS_MAX
from stormcellar.store.web.http import PROBES_MAX, WAITING_MAX

if sys.platform != "win32":
    import resource

EXIT_NOT_STARTED: Final = 1
EXIT_DISK: Final = 74
"""EX_IOERR in sysexits.h."""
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
            storage = _open(config)
        except (OSError, SecurityError, StorageError) as error:
            _log.error("%s", error)
            is_disk = isinstance(error, StorageError) and not isinstance(error, NotOwned)
            return EXIT_DISK if is_disk else EXIT_NOT_STARTED
        opened.callback(storage.close)
        gc.freeze()
        gc.set_threshold(GARBAGE_OBJECTS)
        http, redis = sockets.get("http"), sockets.get("redis")
        status = dict if certificates is None else certificates.status
        try:
            runtime = Runtime(config, storage, sockets["listen"], security, http, redis, status)
        except NotOwned as error:
            _log.error("%s", error)
            return EXIT_NOT_STARTED
        except StorageError as error:
            return _end_by_disk(config, error)
        return await _run(config, runtime, signals, certificates)


def _security(config: NodeConfig) -> tuple[Security, NodeCertificates | None]:
    if config.tls is not None:
        certificates = NodeCertificates(config.name, config.tls.cert, config.tls.key, config.tls.ca)
        return certificates.security, certificates
    return PLAIN if config.secret_file is None else secret(config.secret_file, config.name), None


def _open(config: NodeConfig) -> RocksStorage:
    """The node's storage. Damaged records are set aside if other nodes have copies."""
    reason = damage_mark(config.data)
    if reason is None:
        try:
            return _storage(config)
        except Damaged as damage:
            reason = str(damage)
    if not (config.peers or config.seeds):
        raise Damaged(
            f"{reason}; no other node has a copy, so nothing is rebuilt: restore a backup, "
            f"or move {config.data / RECORDS} away to start empty"
        )
    aside = quarantine(config.data, datetime.now(UTC).date())
    _log.critical("%s; set aside as %s: this node starts empty and rebuilds from its peers", reason, aside)
    return _storage(config)


def _storage(config: NodeConfig) -> RocksStorage:
    return RocksStorage(config.data, config.cluster, config.name, config.reserve_mb << 20, blocks=False)


async def _run(
    config: NodeConfig, runtime: Runtime, signals: AsyncIterator[int], certificates: NodeCertificates | None
) -> int:
    async with trio.open_nursery() as nursery:

        async def follow_signals() -> None:
            async for number in signals:
                if number == signal.SIGHUP:
                    _reload(certificates)
                else:
                    nursery.cancel_scope.cancel()

        nursery.start_soon(follow_signals)
        if certificates is not None:
            nursery.start_soon(certificates.keep_warning)
        _say_ready(config.name, runtime)
        await runtime.run()
        nursery.cancel_scope.cancel()
    if runtime.disk_error is not None:
        return _end_by_disk(config, runtime.disk_error)
    return 0


def _reload(certificates: NodeCertificates | None) -> None:
    if certificates is None:
        _log.warning("SIGHUP only reloads certificates, and this node has none; other changes need a restart")
    else:
        certificates.reload()


def _end_by_disk(config: NodeConfig, error: StorageError) -> int:
    _log.critical("%s; the node ends, and acknowledges no further writes", error)
    if isinstance(error, Damaged):
        mark_damaged(config.data, str(error))
        if config.peers or config.seeds:
            _log.critical("after a restart it sets its records aside and rebuilds from its peers")
    return EXIT_DISK


def _say_ready(name: str, runtime: Runtime) -> None:
    host, port = runtime.listens
    ready: dict[str, Any] = {"event": "ready", "node": name, "host": host, "port": port}
    if runtime.listens_http is not None:
        ready |= {"http_host": runtime.listens_http.host, "http_port": runtime.listens_http.port}
    if runtime.listens_redis is not None:
        ready |= {"redis_host": runtime.listens_redis.host, "redis_port": runtime.listens_redis.port}
    event(_log, logging.INFO, "serves", at=str(runtime.listens), http=str(runtime.listens_http or "not"))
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
