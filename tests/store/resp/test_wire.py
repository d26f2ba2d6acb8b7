"""The parser gives the same requests however its input is cut, and survives any input."""

import tracemalloc
from random import Random

import pytest

from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.patterns import Pattern
from stormcellar.store.resp.wire import Parser, ProtocolError, encode
from tests.support.resp import packed
from tests.support.seeds import seeds

PIECES = [
    b"*",
    b"$",
    b"\r\n",
    b"\n",
    b"-1",
    b"0",
    b"2",
    b"9" * 9,
    b"GET",
    b" ",
    b'"',
    b"'",
    b"\\",
    b"\\x4",
    b"\xff",
]


def refuse_long(size):
    if size > 12:
        raise Refused("long")


def parsed(data, random=None):
    parser, found = Parser(refuse_long), []
    try:
        while data:
            size = random.randint(1, 9) if random else len(data)
            parser.feed(data[:size])
            data = data[size:]
            for request in iter(parser.next, None):
                found.append(request if isinstance(request, list) else "refused")
    except ProtocolError as error:
        found.append(str(error))
    return found


def junk(random):
    return b"".join(random.choices(PIECES, k=random.randrange(6)))


def test_fuzzed_requests():
    for seed in seeds(1500):
        random = Random(seed)
        requests = [[junk(random) for _ in range(random.randint(1, 3))] for _ in range(3)]
        data = b"".join(packed(*words) for words in requests)
        assert parsed(data, random) == [
            "refused" if max(map(len, words)) > 12 else words for words in requests
        ]
        at = random.choice([0, random.randrange(len(data))])
        damaged = data[:at] + junk(random) + data[at + random.randrange(3) :]
        assert parsed(damaged, random) == parsed(damaged)


@pytest.mark.parametrize(
    "data",
    [
        b"*x\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n:1\r\n",
        b"*1\r\n$1\r\nab\r\n",
        b"*1\r\n$999999999\r\n",
        b'GET "a\n',
        b"a" * 20_000,
        b"POST / HTTP/1.1\r\n",
    ],
    ids=lambda data: repr(data[:20]),
)
def test_malformed_request_ends_parsing(data):
    (error,) = parsed(data + b"PING\r\n")
    assert error.startswith("ERR Protocol error")


def test_oversized_value_takes_no_memory():
    parser, chunk = Parser(lambda size: None), bytes(1 << 16)
    parser.feed(b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % (1000 * len(chunk)))
    assert isinstance(parser.next(), Refused)
    tracemalloc.start()
    for _ in range(1000):
        parser.feed(chunk)
        assert parser.next() is None
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    parser.feed(b"\r\nPING\r\n")
    assert (parser.next(), peak < 1 << 20) == ([b"PING"], True)


def test_error_stays_one_line():
    assert encode(Refused("ERR 'a\r\n+OK'"), 2) == b"-ERR 'a  +OK'\r\n"


def test_many_stars_do_not_backtrack():
    assert not Pattern(b"a*" * 500 + b"b").matches(b"a" * 1000)
