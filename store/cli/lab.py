"""`kv cluster`: a cluster of several nodes on this machine, in one directory."""

from __future__ import annotations

import argparse
import secrets
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final, cast, get_args
from urllib.parse import urlencode

from stormcellar.errors import InvalidInput
from stormcellar.store.cli.arguments import CLUSTER_DEFAULT, Subparsers, add_json, parsed, whole
from stormcellar.store.cli.cluster_run import CERTIFICATES, CLIENT, SECRET, run, stop
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.output import Output
from stormcellar.store.config import BucketConfig, NodeConfig, TlsFiles, check, to_toml
from stormcellar.store.core.messages import REPLICATION_MAX, Conflict
from stormcellar.store.net import certs
from stormcellar.store.net.address import Address, parse_name
from stormcellar.store.net.handshake import SecurityError
from stormcellar.store.net.secret import Secret
from stormcellar.store.persistence.files import (
    FOUNDING_ORDER,
    PRIVATE_DIRECTORY,
    NewFile,
    founding_order,
    has_content,
    write_new,
)

NODES_MAX: Final = 50
PORT_DEFAULT: Final = 7000
HTTP_OFFSET: Final = 1000
"""The HTTP port of a node is its own port plus this."""
REDIS_OFFSET: Final = 2000


def init(args: argparse.Namespace) -> int:
    output = Output(args.json)
    ports = {f"n{number + 1}": args.port + number for number in range(args.nodes)}
    args.replication = args.replication or min(3, args.nodes)
    if refused := _refused(args):
        raise InvalidInput(refused)
    try:
        files = _files(args, ports)
        args.directory.mkdir(mode=PRIVATE_DIRECTORY, parents=True, exist_ok=True)
        if args.tls:
            (args.directory / CERTIFICATES).mkdir(mode=PRIVATE_DIRECTORY, exist_ok=True)
        write_new(files)
    except (SecurityError, ValueError) as error:
        return output.fail(str(error), "bad-request", True)
    except OSError as error:
        return output.fail_write(error)
    where = shlex.quote(str(args.directory))
    text = (
        f"{args.nodes} nodes of cluster {args.cluster} are described in {args.directory}.\n"
        f"  kv cluster run {where}     starts them; ctrl-C ends them\n"
        f"  . {where}/env              in another shell, for 'kv status --all', 'kv put greeting hello' ...\n"
    )
    return output.answer({"directory": str(args.directory), "nodes": list(ports)}, text)


def _files(args: argparse.Namespace, ports: Mapping[str, int]) -> list[NewFile]:
    """The files of a cluster whose nodes have these names and ports; raises `SecurityError`, or `ValueError`
    for an impossible configuration."""
    buckets = dict(args.bucket)
    if len(buckets) < len(args.bucket):
        raise ValueError("two --bucket options have the same name")
    files = certs.make(args.directory / CERTIFICATES, [*ports], [CLIENT]) if args.tls else []
    secret = secrets.token_hex(32)
    if args.secret:
        files.append(NewFile(args.directory / SECRET, f"{secret}\n".encode()))
    peers = {name: Address("127.0.0.1", port) for name, port in ports.items()}
    for name, address in peers.items():
        own = Path(CERTIFICATES, name)
        tls = TlsFiles(own.with_suffix(".pem"), own.with_suffix(".key"), own.with_name("ca.pem"))
        config = NodeConfig(
            name=name,
            cluster=args.cluster,
            listen=address,
            http=address._replace(port=address.port + HTTP_OFFSET) if args.http else None,
            redis=address._replace(port=address.port + REDIS_OFFSET) if args.redis else None,
            data=Path(name),
            replication=args.replication,
            secret_file=Path(SECRET) if args.secret else None,
            tls=tls if args.tls else None,
            peers=peers,
            buckets=buckets,
            await_load=args.await_load,
        )
        check(config)
        files.append(NewFile(args.directory / f"{name}.toml", to_toml(config).encode()))
    files.append(NewFile(founding_order(args.directory / "n1"), FOUNDING_ORDER.encode(), overwrites=True))
    files.append(NewFile(args.directory / "env", _environment(args, peers, secret).encode(), overwrites=True))
    return files


def _environment(args: argparse.Namespace, nodes: Mapping[str, Address], secret: str) -> str:
    """Shell variables for `kv`: the nodes, and how to authenticate."""
    variables = {"KV_NODE": ",".join(map(str, nodes.values())), "KV_CLUSTER": args.cluster}
    for name, is_used, file in (("KV_TLS", args.tls, CERTIFICATES), ("KV_SECRET", args.secret, SECRET)):
        if is_used:
            variables[name] = shlex.quote(str((args.directory / file).resolve()))
    if args.redis:
        sentinels = [address._replace(port=address.port + REDIS_OFFSET) for address in nodes.values()]
        variables["REDIS_SENTINELS"] = ",".join(map(str, sentinels))
        if args.secret:
            variables["REDIS_PASSWORD"] = Secret(secret.encode()).token
        variables["REDIS_URL"] = shlex.quote(_redis_url(args, secret))
    return "".join([f"export {name}={value}\n" for name, value in variables.items()])


def _redis_url(args: argparse.Namespace, secret: str) -> str:
    """The URL of the first node. It names the files for TLS as redis-py expects them."""
    place = f"127.0.0.1:{args.port + REDIS_OFFSET}/0"
    if args.tls:
        folder = (args.directory / CERTIFICATES).resolve()
        files = {"ssl_ca_certs": "ca.pem", "ssl_certfile": f"{CLIENT}.pem", "ssl_keyfile": f"{CLIENT}.key"}
        return f"rediss://{place}?" + urlencode(
            {name: folder / file for name, file in files.items()}, safe="/"
        )
    login = f"default:{Secret(secret.encode()).token}@" if args.secret else ""
    return f"redis://{login}{place}"


def _refused(args: argparse.Namespace) -> str:
    """The reason against such a cluster; empty if there is none."""
    if args.replication > args.nodes:
        return f"--replication {args.replication} is more than the number of nodes, {args.nodes}"
    for name, bucket in args.bucket:
        if bucket.n > args.nodes:
            return f"--bucket {name}: {bucket.n} copies are more than the number of nodes, {args.nodes}"
    if args.port + args.nodes + (REDIS_OFFSET if args.redis else HTTP_OFFSET) > 65_535:
        return f"--port {args.port} is too high for {args.nodes} nodes; the highest port is 65535"
    there = sorted(path.name for path in args.directory.glob("*.toml") if has_content(path))
    if there:
        return f"{args.directory} already has a cluster ({', '.join(there)}); nothing is overwritten"
    return ""


# Arguments -------------------------------------------------------------------------------------------


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    group = command(commands, "cluster", epilog)
    inner = group.add_subparsers(dest="part", required=True, metavar="COMMAND")
    making = command(inner, "init", help="create the configuration of a cluster", at_once=init)
    add = making.add_argument
    add("directory", metavar="DIR", type=Path)
    add("--nodes", type=whole(1, NODES_MAX), default=3, help="(default 3)")
    add("--replication", type=whole(1, REPLICATION_MAX), help="copies of each key (default 3, or all nodes)")
    add("--cluster", metavar="NAME", type=parsed(parse_name), default=CLUSTER_DEFAULT, help="(default demo)")
    add("--port", type=whole(1, 65_535), default=PORT_DEFAULT, help="the first node's; the others follow")
    add("--http", action="store_true", help=f"serve HTTP, too, on ports {HTTP_OFFSET} higher")
    add("--redis", action="store_true", help=f"serve Redis' clients, too, on ports {REDIS_OFFSET} higher")
    add(
        "--bucket",
        metavar="NAME:N:CONFLICT",
        type=_bucket,
        action="append",
        default=[],
        help=f"keys NAME/... have N copies; CONFLICT is one of {', '.join(get_args(Conflict))}",
    )
    add("--await-load", action="store_true", help="refuse clients until 'kv load' has finished")
    proof = making.add_mutually_exclusive_group()
    proof.add_argument("--tls", action="store_true", help="create certificates, encrypt all traffic")
    proof.add_argument("--secret", action="store_true", help="create a shared secret; no encryption")
    add_json(making)
    running = command(inner, "run", help="run all nodes of a directory until ctrl-C", at_once=run)
    running.add_argument(
        "--detach", action="store_true", help="return when all nodes serve; 'kv cluster stop' ends them"
    )
    stopping = command(inner, "stop", help="end all running nodes of a directory", at_once=stop)
    for parser in (running, stopping):
        parser.add_argument("directory", metavar="DIR", type=Path)
        add_json(parser)


def _bucket(text: str) -> tuple[str, BucketConfig]:
    name, _, rest = text.partition(":")
    n, _, conflict = rest.partition(":")
    try:
        parse_name(name)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if not n.isdecimal() or not 1 <= int(n) <= REPLICATION_MAX or conflict not in get_args(Conflict):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a bucket; write NAME:N:CONFLICT, as carts:3:siblings "
            f"(of {', '.join(get_args(Conflict))})"
        )
    return name, BucketConfig(int(n), cast(Conflict, conflict))
