"""Runs a server, and sends it a signal as soon as its port is open. A harness or a service manager may stop
the server that early, because an open port tells them that it is up."""

import signal
import subprocess
import sys

from tests.support.nodes import ROOT

_PROGRAM = """
import os, runpy, socket, sys

number, module = int(sys.argv.pop(1)), sys.argv.pop(1)
create_server = socket.create_server


def listen_then_signal(*arguments, **options):
    listener = create_server(*arguments, **options)
    os.kill(os.getpid(), number)
    return listener


socket.create_server = listen_then_signal
runpy.run_module(module, run_name="__main__")
"""


def run_with_early_signal(
    number: signal.Signals, module: str, *arguments: str
) -> subprocess.CompletedProcess[str]:
    """Runs `python -m module arguments` to its end."""
    words = [sys.executable, "-c", _PROGRAM, str(number.value), module, *arguments]
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=60)
