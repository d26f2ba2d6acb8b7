"""Ctrl-C during one run of a search."""

import signal

from stormcellar.harness.core.runner.signals import StopRequest


def test_signal_reaches_the_outer_request():
    with StopRequest() as of_search:
        with StopRequest() as of_run:
            of_run.requested = True  # as after a violation
        assert not of_search.requested
        with StopRequest():
            signal.raise_signal(signal.SIGINT)
        assert of_search.requested
