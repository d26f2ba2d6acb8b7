"""The file in which the clusters of one case tell their search about the functions that they have run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from tempfile import NamedTemporaryFile

import msgspec
from msgspec.structs import replace

from stormcellar.harness.cluster.binaries.table import CodeTable
from stormcellar.harness.core.interfaces.delays import CodeWatch


class CodeNews(msgspec.Struct):
    """The entries of the `reached` functions, and the `tables` of new programs, both by fingerprint."""

    reached: dict[str, set[int]] = {}
    tables: dict[str, CodeTable] = {}

    def add(self, news: CodeNews) -> None:
        self.tables |= news.tables
        for program, entries in news.reached.items():
            self.reached.setdefault(program, set()).update(entries)


def append_news(log: str, news: CodeNews) -> None:
    """Leaves out the places in the functions. Coverage decides no verdict, so a failure to write is none."""
    tables = {
        program: replace(table, functions=tuple([replace(each, places=()) for each in table.functions]))
        for program, table in news.tables.items()
    }
    with suppress(OSError), open(log, "ab") as file:
        file.write(b"\n" + msgspec.json.encode(CodeNews(news.reached, tables)))


def read_news(log: str) -> CodeNews:
    """All that the file has. A line may be incomplete, because its process was killed."""
    news = CodeNews()
    with suppress(FileNotFoundError), open(log, "rb") as file:
        for line in file:
            with suppress(msgspec.DecodeError):
                news.add(msgspec.json.decode(line, type=CodeNews))
    return news


@contextmanager
def watching(unreached: Mapping[str, Sequence[int]]) -> Iterator[CodeWatch]:
    """A watch with a temporary file."""
    with NamedTemporaryFile(prefix="stormcellar-functions-") as log:
        yield CodeWatch(unreached, log.name)
