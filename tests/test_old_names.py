"""The names of earlier releases give the objects that have moved."""

from importlib import import_module

import pytest

from stormcellar import old_names
from stormcellar.harness.api.options import RunKeywords, read_arguments
from stormcellar.old_names import ROOT


@pytest.mark.parametrize(("old", "new"), old_names.MODULES.items())
def test_old_module_is_new(old, new):
    module = import_module(ROOT + old)
    if old.partition(".")[0] in old_names.OLD_NAMES:
        assert import_module(old) is module
    assert module is import_module(ROOT + new)
    assert module.__spec__.name != ROOT + old


@pytest.mark.parametrize("root", [ROOT, ""])
def test_module_of_moved_package(root):
    new = import_module(f"{ROOT}harness.core.world.world")
    assert import_module(f"{root}harness.cluster.sim.world") is new


def test_missing_names_stay_missing():
    with pytest.raises(ModuleNotFoundError):
        import_module("stormcellar.harness.cluster.sim.nothing")
    assert not hasattr(import_module("stormcellar.checkers.history"), "nothing")


@pytest.mark.parametrize("module", old_names.ATTRIBUTES)
def test_old_attribute_is_new(module):
    for old, place in old_names.ATTRIBUTES[module].items():
        home, _, new = place.partition(":")
        assert getattr(import_module(ROOT + module), old) is getattr(import_module(ROOT + home), new or old)


@pytest.mark.parametrize(("old", "new"), old_names.KEYWORDS.items())
def test_old_keyword_is_new(old, new):
    assert read_arguments(None, None, {old: "2m"}) == read_arguments(None, None, {new: 120})
    assert {old, new} <= RunKeywords.__annotations__.keys()
