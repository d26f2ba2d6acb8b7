"""Users' text in outputs: one function for each kind of output.

Keys, values, node names, errors and file names may contain anything: terminal control sequences, line ends,
markup, workflow commands of GitHub. Outputs escape them where they are written; data keep them unchanged.
For JSON see `json_text.py`.
"""

from __future__ import annotations

import html
import re
import sys
from typing import Final

from stormcellar.known_secrets import without_secrets

CONTROL: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff0-\ufffb\ufffe\uffff"
    "\ud800-\udfff]"
)
"""Controls, line ends, text directions, invisible characters (except the joiners that scripts and emoji need)
and lone surrogates. `str.isprintable` also refuses no-break spaces, and characters newer than Python."""
COMMAND: Final = re.compile(
    r"#(?=#\[)|:(?=:(?:add-mask|add-matcher|add-path|debug|echo|endgroup|error|group|internal-set-repo-path|notice|"
    r"remove-matcher|save-state|set-env|set-output|stop-commands|warning)(?: |::))",
    re.IGNORECASE,
)
"""The first character of a workflow command. GitHub's runner accepts `##[error]` anywhere, and `::error::` at
the beginning of a line, where wrapping may put any word."""
_COLOURS: Final = re.compile(r"\x1b\[[0-9;:?]*[ -/]*[@-~]")
"""Terminal control sequences (ECMA-48, section 5.4)."""
_NOT_XML: Final = "[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]"
"""Characters that XML 1.0 (section 2.2) cannot represent. Compiled when it is needed: that takes 20 ms."""
_MARKDOWN: Final = re.compile(r"[\\`*_~|\[\]$]|(?<=http):|(?<=https):|(?<=www)\.", re.IGNORECASE)
_LONG_WORD: Final = re.compile(r"(\S{200})\S{100,}(\S{100})")
_BRIEF_CHARS: Final = 2000


def printable(text: object) -> str:
    """One line without secrets. Control characters become Python escapes such as `\\n` and `\\x1b`."""
    return CONTROL.sub(_python_escape, without_secrets(str(text)))


def one_line(text: object) -> str:
    """For a line of a terminal, a pipe or a log of continuous integration: also without workflow commands."""
    return COMMAND.sub(_python_escape, printable(text))


def brief(text: str) -> str:
    """`text` without the middle of words of 400 characters or more, and without its own beyond 2,000."""
    text = _LONG_WORD.sub(r"\1…\2", text)
    return text if len(text) <= _BRIEF_CHARS else f"{text[:1300]} … {text[-600:]}"


def print_error(program: str, sentence: str) -> None:
    """One line on standard error. Long names and values lack their middle."""
    print(f"{program}: {one_line(brief(sentence))}", file=sys.stderr)


def for_html(text: object) -> str:
    """Safe as the content of an element and of a quoted attribute, in HTML and XML."""
    return html.escape(printable(text), quote=True)


def for_xml(text: str) -> str:
    """Text for an XML writer, which escapes markup itself: without colours and characters that XML lacks."""
    return re.sub(_NOT_XML, "\ufffd", without_colours(text))


def without_colours(text: str) -> str:
    return _COLOURS.sub("", text)


def for_markdown(text: str) -> str:
    """One line without any effect as Markdown or HTML."""
    escaped = html.escape(printable(" ".join(text.split())), quote=False)
    return _MARKDOWN.sub(r"\\\g<0>", escaped)


def workflow_data(*lines: str) -> str:
    """The message of a workflow command of GitHub."""
    return "%0A".join([printable(line).replace("%", "%25") for line in lines])


def workflow_property(text: str) -> str:
    """A property of a workflow command, such as its title."""
    return workflow_data(text).replace(":", "%3A").replace(",", "%2C")


def _python_escape(found: re.Match[str]) -> str:
    char = found[0]
    return f"\\x{ord(char):02x}" if char in "#:" else char.encode("unicode_escape").decode("ascii")
