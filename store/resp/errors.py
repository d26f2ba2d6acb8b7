"""The errors of commands. Each text begins with a code, as in Redis, and only `UNCERTAIN` may have had an
effect.

The codes of failures are ours on purpose. After `TRYAGAIN`, `LOADING` or `CLUSTERDOWN`, some clients send a
whole pipeline again, including its commands that have succeeded.

`ERR` is only for what Redis would refuse, too. phpredis returns `false` for it, which libraries take for a
normal answer, such as a lock that is held. So a feature or a size that only the store lacks is `UNSUPPORTED`.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.messages import DEFINITE, Failed

SYNTAX: Final = "ERR syntax error"
OWN_CODES: Final = {"bad-request": "UNSUPPORTED", "too-large": "UNSUPPORTED", "disk-full": "OOM"}
"""For the failures that another node would report, too."""


class RespError(Exception):
    """An error that the client gets as its response."""


class CommandError(RespError):
    """An error that Redis also has. The other commands of a transaction still take effect."""


class Refused(RespError):
    """An error of the store or one of its limits, which ends a whole transaction."""


def unavailable(reason: str) -> Refused:
    return Refused(f"UNAVAILABLE nothing was changed: {reason}")


def uncertain(reason: str) -> Refused:
    return Refused(f"UNCERTAIN the write may or may not take effect: {reason}")


def unsupported(what: str, remedy: str) -> Refused:
    return Refused(f"UNSUPPORTED Stormcellar does not support {what}; {remedy}")


def is_uncertain(failed: Failed, writes: bool) -> bool:
    return writes and not DEFINITE.get(failed.code, False)


def of_failure(failed: Failed, writes: bool) -> Refused:
    if is_uncertain(failed, writes):
        return uncertain(failed.text)
    if failed.code in OWN_CODES:
        return Refused(f"{OWN_CODES[failed.code]} nothing was changed: {failed.text}")
    return unavailable(failed.text)


def wrong_count(command: str) -> CommandError:
    return CommandError(f"ERR wrong number of arguments for '{command}' command")


def shown(word: bytes) -> str:
    """A client's word for use in a message."""
    return word[:128].decode(errors="backslashreplace")
