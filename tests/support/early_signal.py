"""Runs a server that gets a signal as soon as its port is open, which is the earliest that a harness or a
service manager would take it to be up."""

import signal
import subprocess
import sys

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
    return subprocess.run(words, capture_output=True, text=True, timeout=60)
