"""The command `kv`: runs a node of the store, or sends requests to one."""

from __future__ import annotations

import sys

from stormcellar import interrupt


def main(argv: list[str] | None = None) -> int:

    def run() -> int:
        from stormcellar.store.cli.main import main as kv  # slow import

        return kv(argv)

    return interrupt.run_command("kv", run, 1)


if __name__ == "__main__":
    sys.exit(main())
