"""Hooks of MkDocs, which let the same pages serve on GitHub and on the manual's web site.

They add the pages that lie outside docs/, adapt links that leave docs/, and replace three kinds of comment by
text from the code: `<!-- api: NAME MEMBER ... -->` by docstrings, `<!-- system: NAME -->` by those of a
bundled description, and `<!-- help: PROGRAM -->` by the help of all its commands. They also let each old
address in `moved.toml` lead to its new one.
"""

from __future__ import annotations

import argparse
import json
import os
import posixpath
import re
import tomllib
from collections.abc import Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Final, cast
from unittest.mock import patch

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import stormcellar
from stormcellar import Database
from stormcellar.harness.cli import _parser as harness_parser
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.store.cli.main import _parser as kv_parser

ROOT: Final = Path(__file__).resolve().parents[1]
OUTSIDE: Final = {
    "README.md": "overview.md",
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing.md",
    "benchmarks/known_bugs/README.md": "known-bugs.md",
    "benchmarks/blind_trial/README.md": "blind-trial.md",
    "benchmarks/README.md": "benchmarks.md",
    "tests/README.md": "tests.md",
    "vagrant/README.md": "vagrant.md",
}
"""The pages outside docs/, with their names on the site."""
NOT_CONSTRUCTED: Final = {"Result"}
"""The classes that users only receive, and whose constructors would show private fields."""
PROMISES: Final = ("levels", "survives", "search_settings", "search_nodes", "checked_files", "may_differ")
"""The attributes of a bundled description that say how it is searched and judged."""
PARSERS: Final = {"harness": harness_parser, "kv": kv_parser}
REDIRECT: Final = """
const target = moved[location.hash.slice(1)] ?? moved[""]?.replace(/#.*|$/, location.hash);
if (target) location.replace(target);
"""
LINK: Final = re.compile(r"\[([^\[\]]+)\]\(([^)#:\s]+)(#[^)]*)?\)")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    for path, name in OUTSIDE.items():
        files.append(File.generated(config, name, abs_src_path=str(ROOT / path)))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    markdown = LINK.sub(lambda link: _on_site(link, page.file), markdown)
    markdown = re.sub(r"<!-- api: (.*) -->", lambda match: _docstrings(*match[1].split()), markdown)
    markdown = re.sub(
        r"<!-- system: (\S+) -->", lambda match: "".join(_description_docstrings(match[1])), markdown
    )
    return re.sub(r"<!-- help: (\w+) -->", lambda match: "\n".join(_helps(match[1])), markdown)


def on_post_build(config: MkDocsConfig) -> None:
    """A browser does not send the anchor to the server, so only a script can redirect it."""
    for old, anchors in tomllib.loads((ROOT / "docs/moved.toml").read_text()).items():
        file = Path(config.site_dir, _address(old))
        folder = posixpath.dirname(old) or "."
        targets = {anchor: posixpath.relpath(_address(new), folder) for anchor, new in anchors.items()}
        script = f"<script>{{ const moved = {json.dumps(targets)}; {REDIRECT} }}</script>"
        if "" in targets:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f'<!doctype html>{script}<a href="{targets[""]}">This page has moved.</a>')
        else:
            file.write_text(file.read_text().replace("</head>", f"{script}</head>", 1))


def _address(page: str) -> str:
    return page.replace("README.md", "index.md").replace(".md", ".html")


def _on_site(link: re.Match[str], file: File) -> str:
    """A link to a file that the site does not contain, such as source code, becomes plain text."""
    target = Path(os.path.normpath(Path(file.abs_src_path or "").parent / link[2]))
    if not target.exists():
        return link[0]  # MkDocs reports it
    path = target.relative_to(ROOT).as_posix()
    if path not in OUTSIDE and not (path.startswith("docs/") and target.suffix != ".py"):
        return link[1]
    name = OUTSIDE.get(path, path.removeprefix("docs/"))
    return f"[{link[1]}]({posixpath.relpath(name, posixpath.dirname(file.src_uri) or '.')}{link[3] or ''})"


def _docstrings(name: str, *members: str) -> str:
    home = f"stormcellar.{stormcellar._HOMES[name]}.{name}"
    options = [f"members: [{', '.join(members)}]"]
    if name in NOT_CONSTRUCTED:
        options.append("merge_init_into_class: false")
    return _rendered(home, options)


def description(name: str) -> type[Database]:
    """The class of a bundled description. It is found even if its client's libraries are missing."""
    return cast("type[Database]", lookup.find(name).kind)


def _description_docstrings(name: str) -> Iterator[str]:
    """The docstrings of a bundled description, its client and its commands, without what they inherit."""
    kind = description(name)
    yield _rendered(kind.__module__, ["members: []"])
    yield _own_members(kind, [*PROMISES, *(fault.method for fault in declared_faults(kind))])
    behaviours = [behaviour.replace("-", "_") for behaviour in behaviours_of(kind)]
    if "client" in vars(kind) and vars(kind.client).keys() & behaviours:
        yield _own_members(kind.client, behaviours)
    commands_module = kind.__module__.replace(".systems.", ".systems.commands.")
    if find_spec(commands_module):
        yield _rendered(commands_module, ["members: []"])


def _own_members(kind: type, names: Sequence[str]) -> str:
    members = ", ".join(name for name in names if name in vars(kind))
    return _rendered(f"{kind.__module__}.{kind.__name__}", [f"members: [{members}]"])


def _rendered(path: str, options: Sequence[str]) -> str:
    """The directive with which mkdocstrings shows a module or a class."""
    return f"\n::: {path}\n    options:\n" + "".join(f"      {option}\n" for option in options)


def _helps(program: str) -> Iterator[str]:
    for command in commands(PARSERS[program]([])):
        yield from _help(f"{program} {command}", commands(PARSERS[program]([command]))[command])


def _help(title: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    with patch.dict(os.environ, COLUMNS="90", NO_COLOR="1"):
        text = parser.format_help()
    yield f"\n### {title}\n```text\n{text}```"
    for name, subparser in commands(parser).items():
        yield from _help(f"{title} {name}", subparser)


def commands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    found = [action.choices for action in parser._actions if isinstance(action, argparse._SubParsersAction)]
    return dict(found[0]) if found else {}
