"""The patterns of KEYS and SCAN. They differ from those of `fnmatch` in `[^a]` and in the backslash."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.store.core.messages import KEY_BYTES_MAX
from stormcellar.store.resp.errors import Refused

_TOKEN: Final = re.compile(rb"\[(\^?)((?:\\.|[^\]]-.|[^\]])*+)\]?|\\?(.)", re.DOTALL)
_MEMBER: Final = re.compile(rb"\\(.)|(.)-(.)|(.)", re.DOTALL)
_SPECIAL: Final = re.compile(rb"[*?[\\]")


class Pattern:
    """All keys that match begin with `prefix`, so only those have to be listed."""

    def __init__(self, text: bytes) -> None:
        if len(text) > KEY_BYTES_MAX:
            raise Refused(f"UNSUPPORTED a pattern has at most {KEY_BYTES_MAX} bytes, not {len(text)}")
        self.prefix = _SPECIAL.split(text)[0].decode(errors="replace").partition("\ufffd")[0]
        parts = [b""]
        for token in _TOKEN.finditer(text):
            if token[0] == b"*":
                parts.append(b"")
            else:
                parts[-1] += _one_byte(token)
        # The first match between two stars is as good as any, and trying the others could take for ever.
        middle = b"".join([b"(?>.*?%b)" % part for part in parts[1:-1]])
        end = b".*" + parts[-1] if len(parts) > 1 else b""
        self._expression = re.compile(parts[0] + middle + end, re.DOTALL)

    def matches(self, key: bytes) -> bool:
        return self._expression.fullmatch(key) is not None


def _one_byte(token: re.Match[bytes]) -> bytes:
    negation, members, literal = token.groups()
    if literal is not None:
        return b"." if token[0] == b"?" else re.escape(literal)
    if not members:
        return b"." if negation else b"(?!)"
    ranges = [b"".join(member) for member in _MEMBER.findall(members)]
    return b"[%b%b]" % (negation, b"".join([rb"\x%02x-\x%02x" % (min(ends), max(ends)) for ends in ranges]))
