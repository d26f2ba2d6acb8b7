"""Masks passwords, because reports are attached to tickets and kept by CI servers."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from stormcellar.known_secrets import MASK as MASK

NAME: Final = (
    r"(?:password|passwd|passphrase|pwd|secret|requirepass|masterauth)(?:_?(?:hash|digest|confirm\w*)|\d)?"
)
"""The end of the name of a column or field that holds a password. `password_changed_at` holds none."""
_NAMED: Final = re.compile(rf"{NAME}$", re.IGNORECASE)
SECRET_NAME: Final = (
    rf"(?:{NAME}|(?:token|(?:api|access|private|secret|session|signing)_?key)(?:_?(?:hash|digest))?)"
)
"""Also has tokens and keys. Statements keep those, because a request finds its rows by them."""
_SECRET: Final = re.compile(rf"{SECRET_NAME}$", re.IGNORECASE)
_WITHIN: Final = re.compile(
    rf"""(?P<json>{NAME}(?P<quote>\\?["'])\s*:\s*(?P=quote))(?:(?!(?P=quote))\\?.)*
    | (?P<form>{NAME}=)(?!\\"[^"\n]*\\")[^&\s;'"]+
    | (?P<part>name="\w*{NAME}"\r\n\r\n)[^\r]+
    | (?P<url>://[^/:@\s]*:)[^/@\s]+(?=@)""",
    re.IGNORECASE | re.VERBOSE,
)
_OPTION_NAME: Final = rf"""(?:{SECRET_NAME}
    | (?:api|access|private|secret|session|signing|account|auth|encryption|licen[cs]e|master|shared)[_.-]?key
    | (?<=[_.-])(?:pass|pw) | (?<=\w[_.-])auth | rootpw)"""
"""The end of the name of an option that holds a secret, as in `--api-key`, `default_pass` or `sst_auth`."""
_SECRET_OPTION: Final = re.compile(rf"{_OPTION_NAME}$|^pass$", re.IGNORECASE | re.VERBOSE)
_QUOTED: Final = r"""'(?:''|\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|'[^'\n]*'|"[^"\n]*\""""
_QUOTED_TWICE: Final = r"""''[^'\s][^'\n]*''|\\"[^"\n]*\\\""""
"""As within a string of SQL or of JSON."""
_VALUE: Final = rf"(?P<value>{_QUOTED_TWICE}|{_QUOTED}|[^\s,;]+)"
_LOGIN: Final = (
    r"(?<![\w-])(?:-u|--?(?:[\w.-]{0,64}[_.-])?(?:user|username|auth|login|creds|credentials))[ \t=]+"
)
_WITH_USER: Final = (
    rf"""{_LOGIN}(?P<quote>["'])[\w.@-]+:(?P<value>[^\n]+?)(?=(?P=quote))""",
    rf"""{_LOGIN}(?!\d+:\d+(?!\S))[\w.@-]+:(?!//)(?P<value>[^\s"']+)""",
    r"(?<![\w.-])[\w.-]{1,64}:(?!//)(?P<value>\S{1,256}?)(?=@(?:tcp[46]?\(|unix\(|/))",
    r"""(?<![^\s="'])[a-z_][\w.-]{0,64}:(?P<value>[^\s/@"']{1,256})(?=@(?!sha256:)[\w.-]+:\d+\b)""",
)
"""`user:password` after an option such as `--user`, and before an address, as in Go's `root:X@tcp(db)`."""
_UNAMBIGUOUS: Final = (
    r"-----BEGIN[ A-Z]*PRIVATE[ ]KEY-----(?P<value>.*?(?:-----END[ A-Z]*-----|\Z))",
    rf"{_OPTION_NAME}>\s*(?P<value>[^<>]{{1,4096}})(?=</)",
    rf"\bsentinel[ \t]+auth-pass[ \t]+\S+[ \t]+{_VALUE}",
    rf"\b(?:requirepass|masterauth)[ \t]+{_VALUE}",
    r"""\bauthorization["']?[ \t]*[=:][ \t]*["']?(?:basic|bearer|token)[ ]+(?P<value>[^\s,;"']+)""",
    r"\b(?:identified[ ]+(?:with[ ]+\w+[ ]+)?by|password)[ ]+(?P<value>'(?:''|[^'\n])*')",
    rf"(?<![\w-])--?[\w.-]{{0,64}}?{_OPTION_NAME}[ \t]+(?!-){_VALUE}",
    rf"""{_OPTION_NAME}(?:["'][ \t]*:|["']?[ \t]*=(?!=))[ \t]*{_VALUE}""",
    rf"(?<![a-z]){_OPTION_NAME}:[ \t]*{_VALUE}",
)
"""The spellings of a secret that are hardly ever an ordinary sentence, or the name of an exception."""
_FLAGS: Final = re.IGNORECASE | re.VERBOSE | re.DOTALL
_LOGINS: Final = [re.compile(pattern, _FLAGS) for pattern in _WITH_USER]
_IN_MESSAGES: Final = [*_LOGINS, *[re.compile(pattern, _FLAGS) for pattern in _UNAMBIGUOUS]]
_IN_CONFIGURATION: Final = [
    *_IN_MESSAGES,
    re.compile(rf"""{_OPTION_NAME}["']?(?:[ \t]*[=:][ \t]*|[ \t]+){_VALUE}""", _FLAGS),
]
_ANY_NAME: Final = re.compile(r"pass|pw|secret|token|key|auth|identified|user|login|cred|-u|@", re.IGNORECASE)
"""Every spelling has one of these, and most lines of a log have none."""
_IN_URL: Final = re.compile(r"://[^/:@\s]*:(?P<value>[^/@\s]+)@")


def is_password(name: str) -> bool:
    """Whether a column, a field or a key of this name holds a password."""
    return _NAMED.search(name) is not None


def is_secret(name: str, value: str) -> bool:
    """Whether the words for a difference must leave out this value. A token that is a number only counts
    something, as a fencing token does."""
    if value in ("", "NULL"):
        return False
    return is_password(name) or (_SECRET.search(name) is not None and not value.isdecimal())


def masked(text: str) -> str:
    """Masks the passwords in JSON, forms, connection strings and URLs."""
    return _WITHIN.sub(lambda at: (at["json"] or at["form"] or at["part"] or at["url"]) + MASK, text)


def masked_message(text: str) -> str:
    """Also masks private keys, and options as in `--api-key X`, `token = X` and `<password>X</password>`."""
    return _without(_IN_MESSAGES, text)


def masked_configuration(text: str) -> str:
    """Also masks any word after a name such as `password`, as in a command line, a file of settings or a
    log."""
    return _without(_IN_CONFIGURATION, text)


def _without(spellings: list[re.Pattern[str]], text: str) -> str:
    text = masked(text)
    if _ANY_NAME.search(text):
        for spelling in spellings:
            text = spelling.sub(_without_value, text)
    return text


def _without_value(found: re.Match[str]) -> str:
    value = found["value"]
    quote = value[0] if value.startswith(('"', "'")) and value.endswith(value[0]) else ""
    return f"{found.string[found.start() : found.start('value')]}{quote}{MASK}{quote}"


def secrets_in(text: str) -> Iterator[str]:
    """The values of the secret options in a command line or a file of settings."""
    for spelling in (_IN_URL, *_IN_MESSAGES):
        for found in spelling.finditer(text):
            value = found["value"].strip("\"' \n")
            if f"{value}:{value}" not in found[0]:  # the name of a user also appears as that of the server
                yield value


def is_secret_option(name: str, value: str) -> bool:
    """Whether a setting or a variable holds a secret. A switch such as `require_password=true` does not."""
    if value.lower() in ("", "true", "false"):
        return False
    return is_password(name) or (_SECRET_OPTION.search(name) is not None and not value.isdecimal())


def masked_setting(setting: str) -> str:
    """Masks NAME=VALUE, as given to `--set`."""
    name, _, value = setting.partition("=")
    if is_secret_option(name, value):
        return f"{name}={MASK}"
    return setting.removesuffix(value) + _without(_LOGINS, value)


def masked_literal(column: str, literal: str) -> str:
    """Masks a string of SQL if its column holds a password."""
    return masked_string(literal) if is_password(column) and literal.endswith("'") else literal


def masked_string(literal: str) -> str:
    """An empty password is no secret, and stays in a statement as it does in a result. Otherwise a statement
    that only writes it back would seem to change it."""
    return literal if literal == "''" else f"'{MASK}'"
