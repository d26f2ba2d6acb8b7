"""Executes the commands of `commands/nats.py`, and dumps and restores their streams."""

import json
import re
from base64 import b64decode
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from secrets import token_hex
from typing import Any

import nats

from stormcellar.systems import Refused
from stormcellar.systems.clients.long_values import abridged
from stormcellar.systems.commands.nats import YEAR_NS

RESPONSE_S = 4
PULL_NS = 20_000_000
UNAVAILABLE, NO_MESSAGE, NO_STREAM = 10008, 10037, 10059
SINCE_MINOR = {"CONSUMER.PAUSE": 11, "CONSUMER.RESET": 14}
INTERNAL = re.compile("partial cache|no message cache|internal error|unknown error")
"""The server also uses the status 500 for ordinary refusals, so only the text tells them apart."""


class ApiRefusal(Refused):
    def __init__(self, error: dict[str, Any]) -> None:
        super().__init__(error["description"])
        self.number = error.get("err_code")


class Stream:
    """One stream, as its leader serves it."""

    def __init__(self, connection: Any, name: str, response_s: float = RESPONSE_S) -> None:
        self._nats, self._name, self._response_s = connection, name, response_s

    async def execute(self, command: str, replicas: int) -> None:
        verb, _, arguments = command.replace("S0", self._name).partition(" ")
        target, _, rest = arguments.partition(" ")
        if verb == "PUB":
            await self._request(*_message(arguments))
        elif verb == "BATCH":
            await self._publish_batch(arguments.split(" ; "))
        elif verb == "NEXT":
            await self._consume(target, rest.split())
        else:
            await self._manage(verb, target, json.loads(rest or "{}"), replicas)

    async def details(self, with_consumers: bool = True) -> dict[str, Any] | None:
        """The stream and its consumers, in the form of the monitoring page. None if it does not exist."""
        try:
            info = await self._api("STREAM.INFO")
        except ApiRefusal as refusal:
            if refusal.number != NO_STREAM:
                raise
            return None
        if not (with_consumers and info["state"]["consumer_count"]):
            return dict(info)
        listed = await self._api("CONSUMER.LIST")
        if listed.get("missing"):
            raise ConnectionError(f"the consumers {listed['missing']} have not responded")
        return {**info, "consumer_detail": listed["consumers"]}

    async def dump(self, details: dict[str, Any] | None) -> dict[str, Any]:
        """The `details` may be those of any replica. An empty stream that never had a message begins at 0 or
        at 1, which means the same."""
        if details is None:
            return {}
        state = details["state"]
        counters = {name: state.get(name, 0) for name in ("messages", "bytes", "last_seq", "num_subjects")}
        stream = {
            "messages": await self.messages(),
            "state": {**counters, "first_seq": state["first_seq"] or 1},
            "config": _config(details),
            "consumers": {each["name"]: _consumer(each) for each in details.get("consumer_detail") or ()},
        }
        if _is_swept_later(details):
            stream["swept_later"] = {part: stream.pop(part) for part in ("messages", "state")}
        return {"memory_stream" if details["config"]["storage"] == "memory" else "stream": stream}

    async def back_up_and_restore(self) -> bool:
        """False if there is no backup. If the restore is refused, the next dump lacks the stream."""
        chunks = []
        async with self._inbox() as replies:
            try:
                backup = await self._api("STREAM.SNAPSHOT", deliver_subject=replies.subject)
            except ApiRefusal:
                return False
            while (chunk := await replies.next_msg(self._response_s)).data:
                chunks.append(chunk.data)
                if chunk.reply:
                    await chunk.respond(b"")
        try:
            await self._api("STREAM.DELETE")
            restore = await self._api("STREAM.RESTORE", config=backup["config"], state=backup["state"])
            for data in (*chunks, b""):
                await self._request(restore["deliver_subject"], data)
        except ApiRefusal:
            return False
        return True

    async def remove_peer(self, name: str) -> None:
        await self._api("STREAM.PEER.REMOVE", peer=name)

    async def scale(self, replicas: int) -> None:
        await self._manage("STREAM.UPDATE", self._name, {}, replicas)

    async def _manage(self, verb: str, target: str, body: dict[str, Any], replicas: int) -> None:
        version = self._nats.connected_server_version
        if (version.major, version.minor) < (2, SINCE_MINOR.get(verb, 0)):
            raise Refused(f"releases before 2.{SINCE_MINOR[verb]} do not respond to it")
        if verb == "CONSUMER.RESET":  # only the consumer itself would respond
            await self._api("CONSUMER.INFO", target)
        if verb.endswith(".UPDATE"):
            body = (await self._api(verb.replace("UPDATE", "INFO"), target))["config"] | body
        if verb == "STREAM.UPDATE":  # or it might undo an operator's change that has come in between
            body["num_replicas"] = replicas
        elif verb == "STREAM.CREATE":
            body = {"name": target, "subjects": [f"{target}.*"], "num_replicas": replicas, **body}
        elif verb in ("CONSUMER.CREATE", "CONSUMER.UPDATE"):
            config = {"durable_name": target.partition(".")[2], "ack_wait": YEAR_NS, **body}
            action = verb.removeprefix("CONSUMER.").lower()
            verb, body = "CONSUMER.CREATE", {"stream_name": self._name, "config": config, "action": action}
        await self._api(verb, target, **body)

    async def _publish_batch(self, messages: Sequence[str]) -> None:
        """A server without atomic batches stores each message on its own."""
        batch = token_hex(8)
        for number, (subject, body, headers) in enumerate(map(_message, messages), 1):
            headers |= {"Nats-Batch-Id": batch, "Nats-Batch-Sequence": str(number)}
            if number == len(messages):
                headers["Nats-Batch-Commit"] = "1"
            await self._request(subject, body, headers)

    async def _consume(self, consumer: str, acknowledgements: Sequence[str]) -> None:
        """Nobody would respond to a pull from a missing consumer, and a paused one may keep it waiting."""
        info = await self._api("CONSUMER.INFO", consumer)
        if info.get("paused"):
            raise Refused("the consumer is paused")
        pull = json.dumps({"batch": len(acknowledgements), "expires": PULL_NS}).encode()
        subjects = []
        async with self._inbox() as replies:
            await self._nats.publish(f"$JS.API.CONSUMER.MSG.NEXT.{consumer}", pull, reply=replies.subject)
            for _ in acknowledgements:
                if not (subject := (await replies.next_msg(self._response_s)).reply):
                    break
                subjects.append(subject)
        if not subjects:
            raise Refused("there is no message to deliver")
        for subject, acknowledgement in zip(subjects, acknowledgements, strict=False):
            if "none" not in (acknowledgement, info["config"]["ack_policy"]):
                await self._request(subject, acknowledgement.encode())

    async def messages(self) -> dict[int, Any]:
        """By their sequence, with their whole headers."""
        found: dict[int, Any] = {}
        sequence = 0
        while True:
            try:
                message = (await self._api("STREAM.MSG.GET", seq=sequence + 1, next_by_subj=">"))["message"]
            except ApiRefusal as refusal:
                if refusal.number not in (NO_MESSAGE, NO_STREAM):
                    raise
                return found
            assert message["seq"] > sequence, f"message {message['seq']} follows message {sequence}"
            sequence = message["seq"]
            data, headers = (b64decode(message.get(part, "")) for part in ("data", "hdrs"))
            parts = {"data": abridged(data), "hdrs": headers.decode("latin-1")}
            found[sequence] = {"subject": message["subject"], **parts, "time": message["time"]}

    @asynccontextmanager
    async def _inbox(self) -> AsyncIterator[Any]:
        replies = await self._nats.subscribe(self._nats.new_inbox())
        try:
            yield replies
        finally:
            await replies.unsubscribe()

    async def _api(self, verb: str, target: str = "", /, **body: Any) -> Any:
        data = json.dumps(body).encode() if body else b""
        return await self._request(f"$JS.API.{verb}.{target or self._name}", data)

    async def _request(self, subject: str, body: bytes, headers: dict[str, str] | None = None) -> Any:
        try:
            reply = await self._nats.request(subject, body, self._response_s, headers=headers or None)
        except nats.errors.NoRespondersError:
            raise Refused("no responders") from None
        response = json.loads(reply.data or "{}")
        if not (error := response.get("error")):
            return response
        assert not INTERNAL.search(error["description"]), error["description"]
        if error.get("err_code") == UNAVAILABLE:
            raise ConnectionError(error["description"])
        raise ApiRefusal(error)


def peers_of(info: dict[str, Any]) -> set[str]:
    """The names of the servers that have a stream, according to its leader."""
    cluster = info.get("cluster") or {}
    return {cluster.get("leader", ""), *[peer["name"] for peer in cluster.get("replicas") or ()]}


def _message(text: str) -> tuple[str, bytes, dict[str, str]]:
    subject, body, *headers = text.split()
    unit, _, count = body.partition("*")
    return subject, unit.encode() * int(count or 1), dict(header.split(":", 1) for header in headers)


def _is_swept_later(details: dict[str, Any]) -> bool:
    """Whether the stream may have messages from before a consumer's start, in which nobody is interested."""
    policies = {each["config"]["deliver_policy"] for each in details.get("consumer_detail") or ()}
    return details["config"]["retention"] == "interest" and bool(policies - {"all"})


def _config(info: dict[str, Any]) -> dict[str, Any]:
    """Leaves out the metadata in which a server notes its own version, and the fields without a value, of
    which each release has more."""
    config = info["config"]
    own = {name: text for name, text in config.get("metadata", {}).items() if not name.startswith("_nats.")}
    return {name: value for name, value in {**config, "metadata": own}.items() if value}


def _consumer(info: dict[str, Any]) -> dict[str, Any]:
    """Leaves out its positions in the stream, because a consumer does not store that it has skipped messages
    which it would never deliver. `num_pending` shows whether it has really moved."""
    return {
        "config": _config(info),
        "delivered": info["delivered"]["consumer_seq"],
        **{name: info[name] for name in ("num_ack_pending", "num_redelivered", "num_pending")},
    }
