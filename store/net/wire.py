"""The wire format: each frame is a 4-byte big-endian length and one typed struct in msgpack.

No I/O: bytes in, values out, and the reverse. Invalid input raises `WireError`; the caller then closes that
connection only. Versions are not negotiated here.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from struct import Struct as Format
from typing import Final, TypeVar

from msgspec import DecodeError
from msgspec.msgpack import Decoder, Encoder

from stormcellar.store.core.messages import (
    KEY_BYTES_MAX,
    TRANSACTION_MAX,
    VALUE_BYTES_MAX,
    Body,
    Cas,
    ChangeElements,
    ChangeFields,
    Create,
    Failed,
    Identified,
    MultiGet,
    Natural,
    Opening,
    PeerMessage,
    Put,
    Request,
    Response,
    Scan,
    Transact,
    Watch,
)

FRAME_BYTES_MAX: Final = 2 * VALUE_BYTES_MAX + (64 << 10)
"""The largest frame is a Cas with two values; the rest is for key, names and change ids."""

REFUSED: Final = 0
"""The id of a `Failed` with which a node refuses a whole connection before it has served any request."""

_LENGTH: Final = Format(">I")
_ID_AT: Final = 2
"""The offset of a request's id, after one byte each for the array's length and the tag."""
_INT_BYTES: Final = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8}
"""The number of bytes after these first bytes of a msgpack integer; others stand alone."""

T = TypeVar("T")


class WireError(Exception):
    """A message that violates the protocol or is too large to send. The text has the reason."""


class FrameDecoder:
    """Splits a stream into frames: `feed` received bytes, then iterate over the payloads.

    Between iterations it keeps less than one frame. A frame above `frame_bytes_max` is refused after its
    header. After a `WireError` every further iteration raises it again.
    """

    def __init__(self, frame_bytes_max: int = FRAME_BYTES_MAX) -> None:
        self.frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()
        self._skipped_bytes = 0
        """The remaining bytes of a skipped frame."""

    @property
    def buffered_bytes(self) -> int:
        return len(self._buffer)

    def feed(self, data: bytes) -> None:
        if self._skipped_bytes:
            skipped = min(self._skipped_bytes, len(data))
            self._skipped_bytes -= skipped
            data = data[skipped:]
        self._buffer += data

    def skip(self) -> bytes:
        """Skips the unfinished frame; returns the received part of its payload."""
        begun = bytes(self._buffer[4:])
        self._skipped_bytes = _LENGTH.unpack_from(self._buffer)[0] - len(begun)
        self._buffer.clear()
        return begun

    def next(self) -> bytes | None:
        """The next payload, if complete."""
        payloads = iter(self)
        try:
            return next(payloads, None)
        finally:
            payloads.close()

    def __iter__(self) -> Generator[bytes]:
        buffer, size_at = self._buffer, _LENGTH.unpack_from
        start, end = 0, len(buffer)
        try:
            while end - start >= 4:
                (size,) = size_at(buffer, start)
                if size > self.frame_bytes_max:
                    raise WireError(f"a frame of {size} bytes is above the limit of {self.frame_bytes_max}")
                payload_at, next_at = start + 4, start + 4 + size
                if next_at > end:
                    return
                start = next_at
                yield bytes(buffer[payload_at:next_at])
        finally:
            del buffer[:start]


_encode = Encoder().encode


def frame(message: Opening | Identified | Request | Response | PeerMessage) -> bytes:
    """`message` as one frame; raises `WireError` if it is above the limit or has no encoding."""
    try:
        payload = _encode(message)
    except UnicodeEncodeError as error:
        text = error.object[error.start : error.end]
        raise WireError(
            f"a {type(message).__name__} with {text!r}, which cannot be encoded as UTF-8"
        ) from None
    except OverflowError:
        raise WireError(f"a {type(message).__name__} with a number of more than 64 bits") from None
    if len(payload) > FRAME_BYTES_MAX:
        raise WireError(
            f"a {type(message).__name__} of {len(payload)} bytes is above the limit of {FRAME_BYTES_MAX}"
        )
    return _LENGTH.pack(len(payload)) + payload


def decoder(decode: Callable[[bytes], T], what: str) -> Callable[[bytes], T]:
    def decode_or_refuse(payload: bytes) -> T:
        try:
            return decode(payload)
        except (DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise WireError(f"not {what}: {error}") from None

    return decode_or_refuse


_decode_request = decoder(Decoder(Request).decode, "a request")
_decode_id: Callable[[bytes], int] = decoder(Decoder(Natural).decode, "a request's id")

decode_response: Callable[[bytes], Response | Identified] = decoder(
    Decoder(Response | Identified).decode, "a response"
)
decode_opening: Callable[[bytes], Opening | Failed] = decoder(Decoder(Opening | Failed).decode, "a hello")
"""Also decodes the refusal by a node."""


def decode_request(payload: bytes) -> Request:
    request = _decode_request(payload)
    for key in _keys(request.body):
        check_key(key)
    return request


def request_frame(request: Request) -> bytes:
    """`request` as one frame, which every node accepts; raises `WireError`."""
    check_body(request.body)
    sent = frame(request)
    decode_request(sent[4:])
    return sent


def begun_id(payload: bytes) -> int:
    """The id of a partly received request; raises `WireError`."""
    size = 1 + _INT_BYTES.get(payload[_ID_AT], 0)
    return _decode_id(payload[_ID_AT : _ID_AT + size])


def check_body(body: Body) -> None:
    """Raises `WireError` for keys and values of a size that every node refuses."""
    if type(body) is Transact and not 1 <= len(body.accesses) <= TRANSACTION_MAX:
        raise WireError(f"a transaction has 1 to {TRANSACTION_MAX} steps, not {len(body.accesses)}")
    for key in _keys(body):
        if not key and not isinstance(body, Scan | Watch):
            raise WireError(f"a key has 1 to {KEY_BYTES_MAX} bytes in UTF-8, not 0")
        check_key(key)
    for value in _values(body):
        if len(value) > VALUE_BYTES_MAX:
            raise WireError(f"a value has at most {VALUE_BYTES_MAX} bytes, not {len(value)}")


def check_key(key: str) -> None:
    """Message types limit the characters of a key, each of which has up to 4 bytes."""
    if len(key) * 4 > KEY_BYTES_MAX:
        size = len(key.encode(errors="replace"))
        if size > KEY_BYTES_MAX:
            raise WireError(f"a key has 1 to {KEY_BYTES_MAX} bytes in UTF-8, not {size}")


def _keys(body: Body) -> Sequence[str]:
    key: str | None = getattr(body, "key", None)
    if key is not None:
        return (key, *body.fields) if type(body) is ChangeFields else (key,)
    match body:
        case MultiGet(keys=keys):
            return keys
        case Create(items=items):
            return [item.key for item in items]
        case Scan(prefix=prefix, after=after):
            return prefix, after, body.before
        case Watch(prefix=prefix, after=after):
            return prefix, after
        case Transact(accesses=accesses):
            return [access.key for access in accesses]
    return ()


def _values(body: Body) -> Sequence[bytes]:
    match body:
        case Put(value=value):
            return (value,)
        case Cas(expect=expect, value=value):
            return (value,) if expect is None else (expect, value)
        case Create(items=items):
            return [item.value for item in items]
        case ChangeElements(add=add, remove=remove):
            return add + remove
        case ChangeFields(fields=fields):
            return [value for value in fields.values() if value is not None]
        case Transact(accesses=accesses):
            return [access.value for access in accesses if access.value is not None]
    return ()
