"""Plays scenarios, which are lines of text, on any cluster with the required capabilities.

    n1 put k 7 quorum -> done                    a request to a node, and its answer
    n2 get k one ~> 7                            repeated until that is the answer
    n1 get k all in 0.4 -> unavailable|timeout   with a timeout of 0.4 s; two allowed answers
    n1 put k 7 all -> lost & kill n1 once busy -> effect    at the same time
    kill n1 n2 -> effect "n1, n2"                a fault (tests/support/fault_words.py), and words that
                                                 its evidence must contain

The answer to a get is the value or `absent`, and that of a failure its code. `not sent` and `lost` come from
the client. In keys and values `x*9` means nine x. Each scenario has its own keys, all of them on n1, n2 and
n3. The effects of a fault are observed through requests to nodes:

    states n1 -> down                            its state according to the cluster
    n1 sees n2 n3 ~> alive                       their states in its membership table
    n1 status disk_full -> True                  any entry of its status
    boots n1 n2 -> recorded                      boot numbers; later: higher, or as before
    instances n1 -> recorded                     instance ids; later: another, or as before
    offset n1 -> +5000                           ms by which its wall clock is ahead of ours, roughly
    rate n1 -> +100000                           ppm by which its wall clock is too fast, roughly
    copies k ~> n1 n2 n3                         the replicas with the value that n4 reads at level all
    owners n1 -> n1 n2 n3 n4                     according to the layout of n1
    roles owner -> n1 n2 n3 n4
    n1 scrub -> clean                            or repaired, if records were damaged
    pace n1 put k 1 all -> measured              duration of such requests; later: slower, or as before

Only the protocols of harness/core/interfaces/cluster.py are used.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, Lost, NotSent, Roles, Session
from stormcellar.store.core.messages import (
    Admin,
    Body,
    Cas,
    Delete,
    Done,
    Failed,
    Found,
    FoundCopies,
    Get,
    Inspect,
    Locate,
    Located,
    Put,
    Report,
    Response,
    Status,
)
from stormcellar.store.core.ownership.ring import Ring
from tests.support.fault_words import FAULTS, HEALINGS, claims, perform, requires
from tests.support.stage_time import StageTime

NODES = ("n1", "n2", "n3", "n4")
SPARE = "s1"
REPLICAS = frozenset(("n1", "n2", "n3"))
RING = Ring(NODES)
TIMEOUT_S: Final = 10.0
AGAIN_S: Final = 20.0
AGAIN_PAUSE_S: Final = 0.005
REFUSALS: Final = {"unavailable", "timeout"}
CLOCK_TRIES: Final = 3
CLOCK_WITHIN_MS: Final = 20.0
RATE_S: Final = 0.5
"""The time between two samples of a clock."""
PACE_TRIES: Final = 6
"""The fastest request counts, as other load rarely slows down all of them."""
SLOWER: Final = 3.0
AS_BEFORE: Final = 2.0

_ACT = re.compile(r'(.+?)(?: in ([\d.]+))? (->|~>) ([^"]+?)(?: "(.+)")?')


class Scenario(NamedTuple):
    name: str
    lines: Sequence[str]

    @property
    def requires(self) -> frozenset[str]:
        acts = [_parsed(text) for line in self.lines for text in line.split("&")]
        return frozenset().union(*(requires(act.words) for act in acts))


class _Act(NamedTuple):
    text: str
    words: list[str]
    timeout_s: float
    again: bool
    expected: frozenset[str]
    telling: str

    def may_be_late(self, answer: str) -> bool:
        """On a busy machine a refusal may come when the client's time is up, too."""
        return answer == "lost" and bool(self.expected & REFUSALS)


class _Ahead(NamedTuple):
    """The offset of a node's wall clock from ours, and its maximum error in either direction."""

    wall_ms: float
    offset_ms: float
    error_ms: float


class Stage:
    """A running cluster, with a reused session for each node."""

    def __init__(self, cluster: Cluster, time: StageTime) -> None:
        self._cluster = cluster
        self._time = time
        self._sessions: dict[str, Session] = {}
        self._recorded: dict[str, dict[str, int]] = {}
        self._paces_s: dict[str, float] = {}

    async def play(self, scenario: Scenario) -> None:
        """Raises AssertionError with the act and its answer if that is not expected."""
        self._recorded, self._paces_s = {}, {}
        for line in scenario.lines:
            acts = [_parsed(act) for act in line.split("&")]
            answers = await self._time.together([self._until(scenario.name, act) for act in acts])
            for act in acts:
                if act.words[0] == "power-off":  # It leaves dead connections, which would lose a request.
                    await self._close_sessions(act.words[1:])
            for act, answer in zip(acts, answers, strict=True):
                assert answer in act.expected, f"{scenario.name}: {act.text}, but: {answer}"

    async def tidy(self) -> None:
        """Undoes all faults of a scenario."""
        able = claims(self._cluster)
        for words in map(str.split, HEALINGS):
            if requires(words) <= able:
                await perform(self._cluster, words)

    async def _until(self, scope: str, act: _Act) -> str:
        """Perform the act; with `~>`, repeat it until the answer is expected."""
        end_s = self._time.now_s() + AGAIN_S
        while True:
            try:
                answer = await self._perform(scope, act)
            except (NotSent, Lost) as error:
                answer = "lost" if isinstance(error, Lost) else "not sent"
            if answer in act.expected or not (act.again or act.may_be_late(answer)):
                return answer
            if self._time.now_s() > end_s:
                return f"{answer}, even after {AGAIN_S:g} s"
            await self._time.sleep(AGAIN_PAUSE_S)

    async def _perform(self, scope: str, act: _Act) -> str:
        first, *rest = act.words
        if first in FAULTS:
            return await self._strike(act)
        match first, rest:
            case ("states", [node]):
                return self._cluster.states()[node]
            case ("boots", nodes):
                return await self._change_of("boot", nodes)
            case ("instances", nodes):
                return await self._change_of("birth", nodes)
            case ("offset" | "rate", [node]):
                (expected,) = act.expected
                return await (self._offset if first == "offset" else self._rate)(node, expected)
            case ("copies", [key]):
                return await self._copies(_key(scope, key))
            case ("owners", [node]):
                return await self._owners(node)
            case ("roles", [role]):
                assert isinstance(self._cluster, Roles)
                return " ".join((await self._cluster.roles())[role])
            case ("pace", [node, *request]):
                return await self._pace(node, _body(scope, *request))
            case (node, ["sees", *others]):
                members = (await self._status(node))["members"]
                return " ".join(sorted({members[other]["state"] for other in others}))
            case (node, ["status", entry]):
                return str((await self._status(node))[entry])
            case (node, ["scrub"]):
                return await self._scrub(node)
        return await self._ask(first, _body(scope, *rest), act.timeout_s)

    async def _strike(self, act: _Act) -> str:
        words = act.words
        if words[-2:] == ["once", "busy"]:
            words = words[:-2]
            while not (await self._status(words[1]))["requests_open"]:
                pass
        try:
            evidence = await perform(self._cluster, words)
        except ClusterError as error:
            return f"error: {error}"
        told = "effect" if evidence.took_effect else "no effect"
        as_expected = told in act.expected and act.telling in evidence.detail
        return told if as_expected else f"{told}: {evidence.detail}"

    # Client requests ---------------------------------------------------------------------------------

    async def _ask(self, node: str, body: Body, timeout_s: float) -> str:
        kept = node in self._sessions
        answer = await self._ask_once(node, body, timeout_s)
        # As in a run: a session that was closed by the node is noticed at its next use, and replaced.
        return await self._ask_once(node, body, timeout_s) if kept and answer == "not sent" else answer

    async def _ask_once(self, node: str, body: Body, timeout_s: float) -> str:
        try:
            if node not in self._sessions:
                self._sessions[node] = await self._cluster.connect(node)
            return _in_a_word(await self._sessions[node].request(body, timeout_s))
        except (NotSent, Lost) as error:
            await self._close_sessions([node])
            return "lost" if isinstance(error, Lost) else "not sent"

    async def _close_sessions(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            if (session := self._sessions.pop(node, None)) is not None:
                await session.close()

    async def _pace(self, node: str, body: Body) -> str:
        took_s = []
        for _ in range(PACE_TRIES):
            began_s = self._time.now_s()
            answer = await self._ask(node, body, TIMEOUT_S)
            took_s.append(self._time.now_s() - began_s)
            if answer in REFUSALS | {"lost", "not sent"}:
                return answer
        kind = f"{node} {body}"
        if kind not in self._paces_s:
            self._paces_s[kind] = min(took_s)
            return "measured"
        times = min(took_s) / self._paces_s[kind]
        if times >= SLOWER:
            return "slower"
        return "as before" if times <= AS_BEFORE else f"{times:.2g} times as slow"

    # Status of nodes ---------------------------------------------------------------------------------

    async def _change_of(self, entry: str, nodes: Sequence[str]) -> str:
        """How a status entry of the nodes changed since it was last recorded."""
        seen = {node: (await self._status(node))[entry] for node in nodes}
        before = {node: was for node, was in self._recorded.get(entry, {}).items() if node in seen}
        self._recorded[entry] = self._recorded.get(entry, {}) | seen
        if before.keys() != seen.keys():
            return "recorded"
        if before == seen:
            return "as before"
        if entry == "boot" and all(seen[node] > before[node] for node in seen):
            return "higher"
        if entry == "birth" and all(seen[node] != before[node] for node in seen):
            return "another"
        return f"{seen}, before: {before}"

    async def _offset(self, node: str, expected: str) -> str:
        """`expected` if the measured offset is close to it."""
        seen = await self._ahead(node)
        near = abs(seen.offset_ms - int(expected)) <= CLOCK_WITHIN_MS + seen.error_ms
        return expected if near else f"{seen.offset_ms:+.0f}"

    async def _rate(self, node: str, expected: str) -> str:
        """Like `_offset`, for the rate between two samples."""
        before = await self._ahead(node)
        await self._time.sleep(RATE_S)
        after = await self._ahead(node)
        lasted_ms = after.wall_ms - before.wall_ms
        rate = (after.offset_ms - before.offset_ms) / lasted_ms
        error = (CLOCK_WITHIN_MS + before.error_ms + after.error_ms) / lasted_ms
        return expected if abs(rate - int(expected) / 1e6) <= error else f"{rate * 1e6:+.0f}"

    async def _ahead(self, node: str) -> _Ahead:
        """The sample with the shortest round trip."""
        best = _Ahead(0.0, 0.0, float("inf"))
        for _ in range(CLOCK_TRIES):
            asked_ms = self._time.wall_ms()
            shown_ms = (await self._status(node))["wall_ms"] + 0.5
            answered_ms = self._time.wall_ms()
            wall_ms, error_ms = (asked_ms + answered_ms) / 2, (answered_ms - asked_ms) / 2
            if error_ms < best.error_ms:
                best = _Ahead(wall_ms, shown_ms - wall_ms, error_ms)
        return best

    async def _copies(self, key: str) -> str:
        wanted = await self._ask("n4", Get(key, "all"), TIMEOUT_S)
        found = await self._told("n4", Inspect(key))
        assert isinstance(found, FoundCopies)
        copies = {node: _in_a_word(copy) for node, copy in found.copies.items()}
        return " ".join(sorted(node for node, copy in copies.items() if copy == wanted))

    async def _scrub(self, node: str) -> str:
        done = await self._told(node, Admin("scrub"))
        assert isinstance(done, Done), done
        _, damaged, repaired = map(int, re.findall(r"\d+", done.detail))
        if not damaged:
            return "clean"
        return "repaired" if repaired == damaged else done.detail

    async def _owners(self, node: str) -> str:
        found = await self._told(node, Locate())
        assert isinstance(found, Located)
        return " ".join(sorted(member.name for member in found.layout.owners))

    async def _status(self, node: str) -> dict[str, Any]:
        response = await self._told(node, Status())
        assert isinstance(response, Report)
        assert response.status["node"] == node
        return response.status

    async def _told(self, node: str, body: Body) -> Response:
        session = await self._cluster.connect(node)
        response = await session.request(body, TIMEOUT_S)
        await session.close()
        return response


def _parsed(text: str) -> _Act:
    text = text.strip()
    parts = _ACT.fullmatch(text)
    assert parts is not None, f"{text!r} is not an act"
    words, timeout_s, arrow, expected, telling = parts.groups()
    either = frozenset(expected.split("|"))
    return _Act(text, words.split(), float(timeout_s or TIMEOUT_S), arrow == "~>", either, telling or "")


def _body(scope: str, f: str, key: str, *words: str) -> Body:
    *values, level = words
    placed = _key(scope, key)
    match f, values:
        case "get", []:
            return Get(placed, level)
        case "delete", []:
            return Delete(placed, level)
        case "put", [value]:
            return Put(placed, _text(value).encode(), level)
        case "cas", [expect, value]:
            held = None if expect == "absent" else expect.encode()
            return Cas(placed, held, _text(value).encode(), level)
    raise AssertionError(f"{f} {key} {' '.join(words)} is not a request")


def _key(scope: str, name: str) -> str:
    if not name.isalnum():
        return _text(name)
    tries = (f"{scope}/{name}/{number}" for number in range(1000))
    return next(key for key in tries if set(RING.preference(key, 3)) == REPLICAS)


def _text(word: str) -> str:
    """`x*3` is xxx, and `''` is nothing."""
    letter, star, count = word.partition("*")
    return letter * int(count) if star else word.strip("'")


def _in_a_word(response: Response) -> str:
    match response:
        case Found(value=value):
            return "absent" if value is None else value.decode()
        case Done():
            return "done"
        case Failed(code=code):
            return code
    raise AssertionError(f"{response} answers no request of a scenario")
