"""Compares the search of real servers with that of another checkout, in about half an hour.

    git worktree add ../before COMMIT && make -C ../before
    sudo env "PATH=$PATH" .venv/bin/python -m benchmarks.search_time ../before

It has three parts, of which you can name some. `fixed` plays the same cases with both checkouts. `reach`
counts the cases before that of each known bug is planned, and needs neither root nor servers. `bugs` searches
until each known bug is reported. Its times vary so much that all of them together only show a factor of two,
so judge a change by the first two parts.

The PATH needs etcd 3.4, nats-server, Redis 8.6.0 and a C compiler. A row whose program is missing says so.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console

from benchmarks.search_time import bugs, fixed_work, reach
from benchmarks.search_time.checkout import ROOT, Checkout

PARTS = {"fixed": fixed_work.table, "reach": reach.table, "bugs": bugs.table}
ROWS = [*fixed_work.WORK, *reach.BUGS, *bugs.TARGETS]


def main(words: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("other", type=Path, help="a checkout with a .venv of its own")
    parser.add_argument("--part", action="append", choices=PARTS, help="run only this part")
    parser.add_argument("--row", action="append", choices=sorted(set(ROWS)), help="measure only this row")
    parser.add_argument(
        "--seeds", type=int, help="their number in `reach` and `bugs`, in place of the usual one"
    )
    args = parser.parse_args(words)
    checkouts = [Checkout(args.other.resolve()), Checkout(ROOT)]
    for checkout in checkouts:
        if not checkout.python.is_file():
            parser.error(f"there is no {checkout.python}; run make in that checkout")
    tables = (PARTS[name](checkouts, args.row or ROWS, args.seeds) for name in args.part or PARTS)
    for table in tables:
        Console(width=max(Console().width, 130)).print(table)


if __name__ == "__main__":
    main()
