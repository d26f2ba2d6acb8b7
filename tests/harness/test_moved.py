"""Imports of earlier releases give the objects that have moved."""

from importlib import import_module

import pytest

from stormcellar.harness import moved


@pytest.mark.parametrize(("old", "new"), moved.MODULES.items())
def test_old_module_is_new(old, new):
    module = import_module(moved.ROOT + old)
    assert module is import_module(moved.ROOT + new)
    assert module.__spec__.name == moved.ROOT + new


@pytest.mark.parametrize("root", ["stormcellar.harness", "harness"])
def test_module_of_moved_package(root):
    assert import_module(f"{root}.cluster.sim.world") is import_module(f"{moved.ROOT}simulator.world.world")


def test_missing_module_stays_missing():
    with pytest.raises(ModuleNotFoundError):
        import_module("stormcellar.harness.cluster.sim.nothing")


def test_moved_functions():
    from stormcellar.harness import trial
    from stormcellar.harness.analysis.analyze import save
    from stormcellar.harness.fuzz.single_run import violation
    from stormcellar.harness.report import save as saving

    assert (save, violation) == (saving.save, trial.violation)
