"""What earlier releases offered to programs is still there.

Each line of interface.txt names something that a release up to 9a095a89 exported from `stormcellar`, or a
public method of such a class. The file also has what the manual and the examples used, what the benchmarks of
bf7aca8a imported, and the members of the bundled systems and their clients. The parameters follow the name,
with `=` after those that have a default, and `*` before those that can only be given by name.
"""

import inspect
from functools import cache
from operator import attrgetter
from pathlib import Path
from random import Random

import pytest

from stormcellar.harness.definitions.database import lookup


@pytest.mark.slow
def test_old_calls_still_fit():
    for line in Path(__file__).with_name("interface.txt").read_text().splitlines():
        name, *parameters = line.split()
        found = resolve(name)
        if not parameters:
            continue
        today = inspect.signature(found).parameters
        positional = [old.rstrip("=") for old in parameters if not old.startswith("*")]
        assert list(today)[: len(positional)] == positional, name
        assert all(today[old].kind is not inspect.Parameter.KEYWORD_ONLY for old in positional), name
        assert {old.strip("*=") for old in parameters} <= today.keys(), name
        required = {new for new, parameter in today.items() if is_required(parameter)}
        assert required <= {old.lstrip("*") for old in parameters}, name


@pytest.mark.slow
def test_templates_need_no_client():
    """A `script` without parameters was a `Templates`, which a subclass could call on the class."""
    for line in Path(__file__).with_name("interface.txt").read_text().splitlines():
        if line.endswith("Client.script"):
            assert resolve(line)(Random(1)), line


def resolve(name):
    module, _, attribute = name.partition(":")
    return attrgetter(attribute)(imported(module)) if attribute else imported(module)


@cache
def imported(module):
    """Also imports a description whose client's library is not installed."""
    return lookup._import(module)[0]


def is_required(parameter):
    collects = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    return parameter.default is parameter.empty and not collects
