"""The fault agent's command line: `serve` for a run, `attach` to reconnect to a running agent, `heal` to undo
what a run left, and `outlive` to do that as soon as the agent is gone.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from stormcellar.harness.hosts.agent import watchdog
from stormcellar.harness.hosts.agent.reconnect import attach
from stormcellar.harness.hosts.agent.recover import outlive, recover
from stormcellar.harness.hosts.agent.server import serve


def main(words: Sequence[str]) -> int:
    mode, state_dir = words[0], Path(words[1])
    if mode == "heal":
        print(json.dumps(recover(state_dir, "set-aside" in words[2:])))
        return 0
    if mode == watchdog.MODE:
        watchdog.report_start(state_dir, words[2])
        print(json.dumps(outlive(state_dir)))
        return 0
    if mode == "attach":
        return attach(state_dir)
    state_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
    return serve(state_dir, float(words[2]))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
