"""The secrets of the servers that this process has met, which no report and no output may contain.

They are masked where text leaves the process, so it does not matter by which way one has got into it. That
text includes our own words, markup and field names, so a secret that could be any word is left out here.

`harness analyze` does not load the description, so it does not know the secrets in its attributes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

MASK: Final = "***"
_COMMONPLACE: Final = re.compile(r".{0,5}|[A-Za-z][a-z]{0,11}|[\d.-]+|\*+", re.DOTALL)
_UNESCAPED_IN_URLS: Final = ("", "/", "!'()*", "$&+,;=")
"""The signs that Python, JavaScript and Go leave as they are."""
ESCAPES_MAX: Final = 3
"""Such as a value's JSON in a sentence, which is in the JSON of an attribute of a page."""

_secrets: set[str] = set()
_spellings: list[str] = []
"""The longest comes first, because it may contain another."""


def remember(secrets: Iterable[str]) -> None:
    for secret in secrets:
        if secret not in _secrets and not _COMMONPLACE.fullmatch(secret):
            _secrets.add(secret)
            _spellings[:] = sorted({*_spellings, *spellings_of(secret)}, key=len, reverse=True)


def without_secrets(text: str) -> str:
    for spelling in _spellings:
        text = text.replace(spelling, MASK)
    return text


def known_spellings() -> list[str]:
    return _spellings.copy()


def spellings_of(secret: str) -> set[str]:
    """As URLs, forms, shells, SQL, libpq, JSON, Python, Go and HTML spell it. All maskers use this list."""
    import html  # most commands meet no secret
    import json
    from urllib.parse import quote, quote_plus

    spellings = {secret, secret.replace("'", "'\"'\"'"), secret.replace("'", "''")}
    spellings.add(re.sub(r"['\\]", r"\\\g<0>", secret))
    for safe in _UNESCAPED_IN_URLS:
        for encoded in (quote(secret, safe, errors="replace"), quote_plus(secret, safe, errors="replace")):
            spellings |= {encoded, re.sub(r"%\w\w", lambda code: code[0].lower(), encoded)}
    in_json = json.dumps(secret, ensure_ascii=False)[1:-1]
    spellings |= {
        in_json.replace("/", "\\/"),
        re.sub("[<>&]", lambda sign: f"\\u{ord(sign[0]):04x}", in_json),
    }
    spellings.add(secret.encode(errors="replace").decode("latin-1"))  # as bytes appear in a dump
    for _ in range(ESCAPES_MAX):
        for text in list(spellings):
            spellings |= {json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1]}
            spellings |= {repr(text)[1:-1], html.escape(text), html.escape(text, quote=False)}
    return spellings
