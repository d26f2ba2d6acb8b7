"""The escaping of users' text for each kind of output."""

from __future__ import annotations

import json
from base64 import b64decode
from xml.etree import ElementTree

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from markdown_it import MarkdownIt
from rich.table import Table

from stormcellar.escape import (
    brief,
    for_html,
    for_markdown,
    one_line,
    printable,
)
from stormcellar.json_text import json_text, listed
from stormcellar.terminal import Console, Text, joined
from tests.support.odd_texts import ODD_TEXTS, ORDINARY_TEXTS, demand_text_only
from tests.support.seeds import examples

texts = (
    st.sampled_from(ODD_TEXTS) | st.text(st.characters()) | st.lists(st.sampled_from(ODD_TEXTS)).map("".join)
)


@pytest.mark.parametrize("text", ORDINARY_TEXTS)
def test_ordinary_text_is_unchanged(text: str) -> None:
    assert printable(text) == one_line(text) == text
    assert listed(text) == text.encode()


@given(texts)
def test_line_has_only_text(text: str) -> None:
    demand_text_only(one_line(text))
    assert len(one_line(text).splitlines()) <= 1


def unlisted(entry: bytes) -> str | bytes:
    """The rule that scripts follow."""
    if entry.startswith(b'{"base64":'):
        return b64decode(json.loads(entry)["base64"])
    return str(json.loads(entry)) if entry.startswith(b'"') else entry


@given(texts | st.binary() | st.sampled_from([b"caf\xe9", b"\xff\n", b'{"base64":"eA=="}']))
def test_listed_entry_reads_back(value: str | bytes) -> None:
    data = value if isinstance(value, bytes) else value.encode(errors="replace")
    entry = listed(data)
    demand_text_only(entry.decode(errors="ignore"))
    assert b"\n" not in entry
    found = unlisted(entry)
    assert (found.encode() if isinstance(found, str) else found) == data


@given(texts)
def test_json_reads_back(text: str) -> None:
    printed = json_text({"a": [text]})
    demand_text_only(printed)
    assert json.loads(printed) == {"a": [text]}


@given(texts)
def test_html_reads_back(text: str) -> None:
    element = ElementTree.fromstring(f'<a b="{for_html(text)}">{for_html(text)}</a>')
    assert (element.text or "") == element.get("b") == printable(text)


@given(texts)
def test_markdown_has_no_effect(text: str) -> None:
    parser = MarkdownIt("gfm-like", {"linkify": False})
    (block,) = parser.parseInline(f"x{for_markdown(text)}x")
    assert {token.type for token in block.children or ()} <= {"text", "text_special"}


@settings(max_examples=examples(30))
@given(texts)
def test_terminal_shows_only_text(text: str) -> None:
    console = Console(width=60, force_terminal=False)
    table = Table(title=text)
    table.add_column(text)
    table.add_row(text)
    with console.capture() as captured:
        console.print(text, Text(text), Text.assemble(text, (text, "red")), joined(text, text), table)
    demand_text_only(captured.get())


def test_bare_strings_have_no_markup() -> None:
    console = Console(width=60)
    with console.capture() as captured:
        console.print("[red]a[/red] :bomb:")
    assert captured.get() == "[red]a[/red] :bomb:\n"


def test_long_text_keeps_both_ends() -> None:
    assert len(brief("key " + "k" * 5000 + " is lost")) < 330
    assert brief("key " + "k" * 5000 + " is lost").endswith("kkk is lost")
    assert len(brief("many words " * 800)) < 2000
