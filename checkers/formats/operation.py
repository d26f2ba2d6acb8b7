"""Operations from maps, as other tools write them. Odd values in fields that no checker needs do no harm."""

from __future__ import annotations

import math
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.formats.edn import edn
from stormcellar.checkers.history import HistoryError, Op, Type

_TYPES: Final[dict[Any, Type]] = {
    spelled: kind
    for kind in ("invoke", "ok", "fail", "info")
    for spelled in (kind, kind.upper(), kind.capitalize(), f":{kind}", f":{kind.upper()}")
}


_FIELDS: Final = frozenset(f":{name}" for name in (*Op.__struct_encode_fields__, "final?", "independent"))


def operation(form: dict[str, Any]) -> Op | None:
    """The event in a map whose keys are keywords, such as `":type"`, or all in a namespace (`":op/type"`).
    None: it is a note between the operations. HistoryError names the fault."""
    if ":type" not in form:
        form = {f":{str(key).rpartition('/')[2].removeprefix(':')}": value for key, value in form.items()}
    get = form.get
    f = get(":f")
    if f is None and is_note(form):
        return None
    kind = type_named(get(":type"))
    process = get(":process")
    if type(process) is not int:
        process = _process(process)
    value = get(":value")
    if f is None and (isinstance(value, list) or (value is None and kind != "invoke")):
        f = "txn"
    if isinstance(f, list) and f:
        f = f[-1]
    if not isinstance(f, str) or f in ("", ":"):
        raise HistoryError(f"an operation needs an f like read or write, not {edn(f)[:60]}")
    key = get(":key")
    if get(":independent") is True and key is None and isinstance(value, list) and len(value) == 2:
        key, value = value
    return Op(
        _integer(get(":index")),
        _integer(get(":time")),
        process,
        kind,
        f_named(f, has_capitals=kind not in str(get(":type"))),
        _text(key),
        value,
        get(":error"),
        _text(get(":node")),
        _text(get(":via")),
        get(":final?") is True or get(":final") is True,
        (_text(get(":level")) or "").removeprefix(":"),
        get(":position"),
        rebalance_log=get(":rebalance-log"),
        seeks_to_beginning=get(":seek-to-beginning?") is True,
        roams=get(":roams") is True,
    )


def is_note(form: dict[str, Any]) -> bool:
    """Whether a map can be no operation, such as `{:type :info, :phase :warm-up}`: it has neither a process
    nor an f nor a transaction, but other fields. An unknown result may have none of them either."""
    value = form.get(":value")
    if form.get(":process") is not None or form.get(":f") is not None or isinstance(value, list):
        return False
    kind = form.get(":type")
    if isinstance(kind, str) and kind not in _TYPES:
        return True
    return (kind is None or _TYPES.get(str(kind)) == "info") and (
        value is not None or not form.keys() <= _FIELDS
    )


def type_named(name: Any) -> Type:
    kind = _TYPES.get(name) if isinstance(name, str) else None
    if kind is None:
        raise HistoryError(f"the type of an operation is invoke, ok, fail or info, not {edn(name)[:60]}")
    return kind


def f_named(name: str, has_capitals: bool = False) -> str:
    """Without the colon. `has_capitals`: the type is `OK` or `Ok`, so `READ` and `Read` are `read`."""
    name = name.removeprefix(":")
    return name.lower() if has_capitals and (name.isupper() or name.istitle()) else name


def _process(process: Any) -> int | str:
    """-1 if it was not recorded."""
    if process is None:
        return -1
    if isinstance(process, str):
        return process.removeprefix(":")
    if isinstance(process, float) and process.is_integer():
        return int(process)
    raise HistoryError(f"a process is an integer or :nemesis, not {edn(process)[:60]}")


def _text(value: Any) -> str | None:
    return value if value is None or isinstance(value, str) else edn(value)


def _integer(value: Any) -> int:
    """-1 if it is no number."""
    if type(value) is int:
        return value
    return int(value) if isinstance(value, float) and math.isfinite(value) else -1


class Unnamed:
    """Gives processes to operations that were recorded without, each its own: their sessions are unknown."""

    def __init__(self) -> None:
        self._count = 0
        self._open: dict[str, dict[str, str]] = {}
        """The processes of the open operations, by f and value."""

    def name(self, op: Op) -> Op:
        """HistoryError if it is uncertain which invocation `op` completes."""
        asked = self._open.setdefault(op.f, {})
        value = repr(op.value)
        if op.type == "invoke":
            if value in asked:
                raise HistoryError(
                    f"this {op.f} and an equal one overlap, and without a process in each operation their "
                    "completions cannot be distinguished"
                )
            self._count += 1
            process = asked[value] = f"unnamed-{self._count}"
        elif len(asked) == 1:
            process = asked.popitem()[1]
        elif value in asked:
            process = asked.pop(value)
        else:
            raise HistoryError(
                f"this completes one of {len(asked)} outstanding operations {op.f}; which one is unknown "
                "without a process in each operation"
            )
        return replace(op, process=process)
