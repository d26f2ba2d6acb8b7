"""The meaning of the fields of Porcupine's records.

Porcupine itself fixes only the outer fields. `Input` and `Output` are its users' own structs, so their fields
are recognized by the usual names or mapped with `--field`. A record with any other field is refused, because
a verdict that left it out could be wrong.

The outer fields have the roles `client`, `input`, `call`, `output` and `return`. `_INPUT` and `_OUTPUT` list
the usual names for the inner roles, and letter case, `_` and `-` make no difference in those.
docs/reference/history-format.md explains each role. An `error` that is empty or `OK` is none, and `ErrNoKey`
and `not found` mean that a read found no value. If `ok` is false for any call but a `cas`, the user is asked
what that means.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any, Final, Literal, NamedTuple

from stormcellar.checkers.formats.fields import IGNORE, demand_roles, plain
from stormcellar.checkers.formats.jsonl import check_depth
from stormcellar.checkers.history import HistoryError, Op, Type, is_mismatch
from stormcellar.checkers.models import Etcd

Shape = Literal["plain", "merged", "apart"]
"""What the model gets of a call.

plain   the value of the request and that of the answer, as the built-in models need them
merged  the same for a call with a key; otherwise the fields of the request, with those of the answer as
        `Answer`, for a model that takes one value
apart   all fields of the request and all those of the answer, for a model that takes both; a value that is
        the only field stands by itself

The calls of etcd's robustness tests are merged unless the shape is `apart`."""


def _by_name(**names: str) -> dict[str, str]:
    return {name: role for role, usual in names.items() for name in usual.split()}


_RECORD: Final = _by_name(
    client="clientid client", input="input", call="call", output="output", ignore="metadata"
) | {"return": "return"}
_INPUT: Final = _by_name(
    type="type op operation optype kind method command cmd f",
    key="key k",
    value="value val v data arg",
    expected="expected expect expectedvalue old oldvalue from",
    new="new newvalue to",
)
_TYPE: Final = {name: role for name, role in _INPUT.items() if role == "type"}
_OUTPUT: Final = _by_name(
    value="value val v data result",
    error="error err",
    refused="clienterror",
    unknown="unknown timeout timedout partialresponse persisted",
    ok="ok success succeeded swapped",
    found="found exists",
)
_ROLES: Final = {*_RECORD.values(), *_INPUT.values(), *_OUTPUT.values()} - {IGNORE}
_OF_ETCD: Final = frozenset(
    _by_name(
        request="Type Range Txn LeaseGrant LeaseRevoke Defragment Compact LeaseID",
        range="Start End Limit KeysOnly Revision",
        txn="Conditions OperationsOnSuccess OperationsOnFailure Put Delete",
        condition="Key ExpectedRevision ExpectedVersion",
        response="Failure Results KVs Count Deleted PersistedRevision member-id",
        value="Value Hash ModRevision Version",
    )
)
_READS: Final = frozenset({"get", "read"})
_WITHOUT_ANSWER: Final = frozenset({"put", "write", "append", "delete", "add", "enqueue", "push"})
"""Go writes an empty value into the outputs of these, which is not the value that they wrote."""
_NO_KEY: Final = re.compile(r"(?:err)?(?:no(?:such)?key|(?:key)?notfound|keydoesnotexist)")
_EXAMPLE: Final = '{"ClientId": 0, "Input": {"Type": "get", "Key": "a"}, "Call": 1, "Return": 2}'


class _Field(NamedTuple):
    name: str
    value: Any


_ABSENT: Final = _Field("", None)


class _Fields(NamedTuple):
    """The fields of an object by their roles, and the `others` by their names."""

    by_role: dict[str, _Field]
    others: dict[str, Any]

    def take(self, role: str) -> _Field:
        return self.by_role.pop(role, _ABSENT)

    def rest(self) -> dict[str, Any]:
        """Those that were not taken, by their names."""
        return self.others | dict(self.by_role.values())


class CallFields:
    """Turns records into events. `fields` is the mapping of `--field`: `NAME` or `TYPE.NAME` to a role, and
    `NAME:CODE` to the name of an operation. `unused` collects the unknown fields inside etcd's calls."""

    def __init__(self, fields: Mapping[str, str], shape: Shape) -> None:
        demand_roles({name: role for name, role in fields.items() if ":" not in name}, _ROLES)
        self.unused: dict[str, None] = {}
        self._plain = cache(plain)
        self._given = {plain(name): role for name, role in fields.items()}
        self._shape = shape

    def events(self, form: Any) -> tuple[Op, Op | None]:
        """The invocation, and the completion if the call returned."""
        record = self._sorted(form if isinstance(form, dict) else {}, _RECORD)
        asked, output = record.take("input").value, record.take("output").value
        match [_whole(record.take(role).value) for role in ("client", "call", "return")], asked:
            case [int(client), int(call), int() | None as end], dict():
                check_depth((asked, output))
            case _:
                raise HistoryError(f"a call is an object like {_EXAMPLE}")
        _refuse_rest(record, "call", _RECORD)
        if end is not None and end < call:
            raise HistoryError(f"this call at {call} returns before that, at {end}")
        f = self._type(self._sorted(asked, _TYPE))
        request = self._sorted(asked, _INPUT, f)
        response = self._sorted({"Value": output} if not isinstance(output, dict) else output, _OUTPUT, f)
        request.take("type")
        outcome, error = _outcome(f, response)
        key = request.by_role.get("key", _ABSENT).value
        is_etcd = f in Etcd.operations and key is None and "value" not in request.by_role
        if self._shape == "apart":
            request.take("key")
            value, answer = _whole_value(request), _whole_value(response)
        elif is_etcd or (self._shape == "merged" and not isinstance(key, str)):
            key, value = None, request.rest()
            answer = {**value, "Answer": response.rest() if isinstance(output, dict) else output or {}}
            if is_etcd:
                self._note_unused(answer)
        else:
            request.take("key")
            value = _request(f, request)
            outcome, error, answer = self._answer(f, value, response, outcome, error)
            answer = value if f == "cas" else answer
        key = key if key is None or isinstance(key, str) else json.dumps(key)
        invoke = Op(time=call, process=client, f=f, key=key, value=value)
        if end is None:
            return invoke, None
        value = answer if outcome == "ok" else value
        return invoke, Op(time=end, process=client, type=outcome, f=f, key=key, value=value, error=error)

    def _sorted(self, fields: dict[str, Any], usual: Mapping[str, str], f: str = "") -> _Fields:
        """Leaves out the fields that are null, because etcd writes one for each kind of request. If two names
        fit one role, the one that was mapped or is called like the role gets it."""
        found = _Fields({}, {})
        for name, value in fields.items():
            if value is None:
                continue
            role = self._given_role(f, name) or usual.get(self._plain(name))
            if role == IGNORE:
                continue
            if role is None or role not in usual.values():
                found.others[name] = value
            elif role not in found.by_role:
                found.by_role[role] = _Field(name, value)
            elif self._given_role(f, name) or self._plain(name) == role:
                found.others.update([found.by_role[role]])
                found.by_role[role] = _Field(name, value)
            else:
                found.others[name] = value
        return found

    def _given_role(self, f: str, name: str) -> str | None:
        if not self._given:
            return None
        return self._given.get(self._plain(f"{f}.{name}")) or self._given.get(self._plain(name))

    def _type(self, request: _Fields) -> str:
        name, code = request.take("type")
        if not name:
            raise HistoryError(
                f"a call is an object like {_EXAMPLE}; if its type has another name, use --field NAME=type"
            )
        spelled = code if isinstance(code, str) else json.dumps(code)
        if given := self._given.get(self._plain(f"{name}:{spelled}")):
            return given
        if not isinstance(code, str) or not code:
            raise HistoryError(
                f"{name} is {json.dumps(code)[:60]}, which is not the name of an operation; say which one it "
                f"stands for, as in --field {name}:{spelled[:60]}=get"
            )
        return code.lower() if self._shape == "plain" and (code.isupper() or code.istitle()) else code

    def _answer(
        self, f: str, request: Any, response: _Fields, outcome: Type, error: Any
    ) -> tuple[Type, Any, Any]:
        """The outcome, the error and the answer for a model that takes plain values."""
        value, ok, found = response.take("value").value, response.take("ok"), response.take("found")
        _refuse_rest(response, "output", _OUTPUT)
        if f in _READS and outcome == "info" and _NO_KEY.fullmatch(plain(str(error)).replace(" ", "")):
            return "ok", None, None
        if outcome != "ok":
            return outcome, error, None
        if f == "cas":
            if not (ok.name or _is_empty(value) or value in (True, request)):
                raise HistoryError(
                    f"this cas returned {json.dumps(value)[:60]}, which does not say whether it succeeded; "
                    "name the field that does with --field NAME=ok, or use a model of your own"
                )
            is_refused = value is False or (ok.name and not ok.value)
            return ("fail", "mismatch", None) if is_refused else ("ok", None, None)
        if ok.name and not ok.value:
            if self._given_role(f, ok.name) is None:
                raise HistoryError(
                    f"{ok.name} is false for a {f}, which can mean several things; use --field "
                    f"{f}.{ok.name}=ok if the call then had no effect, =found if the key was missing, or "
                    "=ignore"
                )
            return "fail", f"{ok.name} is false", None
        is_missing = f in _READS and found.name and not found.value
        return "ok", None, None if is_missing or (f in _WITHOUT_ANSWER and _is_empty(value)) else value

    def _note_unused(self, call: dict[str, Any]) -> None:
        parts: list[Any] = [*call.values()]
        self._note_names(name for name in call if name != "Answer")
        while parts:
            part = parts.pop()
            if type(part) is dict:
                if not part.keys() <= _OF_ETCD:
                    self._note_names(name for name in part if not _is_empty(part[name]))
                parts += part.values()
            elif type(part) is list:
                parts += part

    def _note_names(self, names: Iterable[str]) -> None:
        self.unused |= {
            name: None for name in names if name not in _OF_ETCD and not self._given_role("", name)
        }


def _outcome(f: str, response: _Fields) -> tuple[Type, Any]:
    """An error leaves the outcome unknown, unless it is a refusal. Go writes an `error` as `{}`."""
    error, refused, unknown = (response.take(role) for role in ("error", "refused", "unknown"))
    if not _is_empty(error.value) and str(error.value).lower() != "ok":
        return ("fail" if f == "cas" and is_mismatch(error.value) else "info"), error.value
    if unknown.value:
        return "info", "partial" if unknown.name == "PartialResponse" else unknown.name
    return ("ok", None) if _is_empty(refused.value) else ("fail", refused.value)


def _request(f: str, request: _Fields) -> Any:
    """The value of a request for a model that takes plain values."""
    value, expected, new = (request.take(role) for role in ("value", "expected", "new"))
    _refuse_rest(request, "input", _INPUT)
    if f == "cas" and (expected.name or new.name):
        return [expected.value, (new if new.name else value).value]
    for field in (expected, new):
        if not _is_empty(field.value):
            raise HistoryError(
                f"only a cas has {field.name}, and this is a {f}; "
                f"use --field {f}.{field.name}=value or =ignore"
            )
    return value.value


def _whole_value(fields: _Fields) -> Any:
    rest = fields.rest()
    return fields.take("value").value if len(rest) == ("value" in fields.by_role) else rest


def _refuse_rest(fields: _Fields, part: str, usual: Mapping[str, str]) -> None:
    for name, value in fields.rest().items():
        if value != "":
            roles = ", ".join(role for role in dict.fromkeys(usual.values()) if role != IGNORE)
            raise HistoryError(
                f"the {part} has the unknown field {name[:60]}, which could change the verdict; "
                f"say what it is with --field {name[:60]}=ROLE ({roles}), or use --field "
                f"{name[:60]}={IGNORE}"
            )


def _is_empty(value: Any) -> bool:
    """Whether it is what Go writes for a field that was not set."""
    return value in (None, "", 0)


def _whole(number: Any) -> Any:
    """10 for 10.0, and a text for a boolean, which Python takes for a number."""
    if isinstance(number, bool):
        return str(number)
    return int(number) if isinstance(number, float) and number.is_integer() else number
