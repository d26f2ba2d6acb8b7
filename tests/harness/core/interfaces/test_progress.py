"""Progress is one changing line in a terminal, and an occasional line in a log."""

from stormcellar.harness.core.interfaces.progress import Progress


def shown(is_terminal, times_s):
    written, clock = [], iter([0, *times_s])
    progress = Progress(written.append, is_terminal, clock=lambda: next(clock))
    for number in range(len(times_s)):
        progress.show(f"try {number}")
    progress.conclude()
    return "".join(written)


def test_log_gets_few_lines():
    assert shown(False, [1, 29, 31, 40, 62]) == "\nstormcellar: 31 s, try 2\nstormcellar: 62 s, try 4\n"


def test_terminal_line_is_removed():
    assert shown(True, [1, 2]) == "\nstormcellar: 1 s, try 0\r\x1b[Kstormcellar: 2 s, try 1\r\x1b[K"


def test_short_search_prints_nothing():
    assert shown(False, [1]) == ""
