"""Repeats a simulated run, and prints the messages about one key:

    python -m tests.messages --key r2 --from 8.5 --to 8.6 run --level one --faults partition --seed 1

See CONTRIBUTING.md. Times are those of `nodes/NAME.log`. The history only begins when all nodes are serving,
so its times are about 0.2 seconds lower. `n1 -> n3` has been sent, `n3 <- n1` has arrived.
"""

from __future__ import annotations

import argparse

from stormcellar.harness.cli import main
from stormcellar.store.core.machine import Effect, FromClient, FromPeer, Input, Reply, Send
from stormcellar.store.core.messages import ClientResponse, PeerMessage, Request
from stormcellar.store.core.node import Node

SECOND = 1_000_000_000


class Messages:
    """Prints the messages that name a key, and the answers to them, which have only the question's number."""

    def __init__(self, key: str, first_s: float, last_s: float) -> None:
        self._key = repr(key)
        self._first_s, self._last_s = first_s, last_s
        self._questions: set[tuple[frozenset[str], int]] = set()

    def watch(self) -> None:
        """Replaces `Node.step`."""
        step = Node.step

        def watched(node: Node, event: Input, now: int, wall: int) -> list[Effect]:
            if isinstance(event, FromPeer):
                self._show(now, node.name, "<-", event.peer, event.message)
            elif isinstance(event, FromClient):
                self._show(now, node.name, "<-", f"client {event.client}", event.request)
            effects = step(node, event, now, wall)
            for effect in effects:
                if isinstance(effect, Send):
                    self._show(now, node.name, "->", effect.peer, effect.message)
                elif isinstance(effect, Reply):
                    self._show(now, node.name, "->", f"client {effect.client}", effect.response)
            return effects

        Node.step = watched  # type: ignore[method-assign]

    def _show(
        self, now: int, node: str, way: str, other: str, message: PeerMessage | Request | ClientResponse
    ) -> None:
        number = getattr(message, "rid", getattr(message, "id", 0))
        question = (frozenset({node, other}), number)
        if self._key in repr(message):
            self._questions.add(question)
        elif question not in self._questions:
            return
        if self._first_s <= now / SECOND <= self._last_s:
            print(f"{now / SECOND:14.9f} {node} {way} {other}  {message}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--key", required=True)
    parser.add_argument("--from", dest="first_s", type=float, default=0, metavar="SECONDS")
    parser.add_argument("--to", dest="last_s", type=float, default=float("inf"), metavar="SECONDS")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    Messages(args.key, args.first_s, args.last_s).watch()
    raise SystemExit(main(args.command))
