"""Labs of other containers that share our runtime folder. Their state is made up."""

import os

import pytest

from stormcellar.harness.hosts.agent.linux.proc import Identity, boot_id
from stormcellar.harness.hosts.netns import lab, state
from stormcellar.harness.hosts.netns.layout import layout_of

pytestmark = pytest.mark.needs("root")


@pytest.mark.parametrize(
    ("is_foreign", "has_rebooted", "stays"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_unseen_lab_is_no_leftover(tmp_path, monkeypatch, is_foreign, has_rebooted, stays):
    layout = layout_of("run-1", 1, tmp_path)
    layout.directory.mkdir(parents=True)
    unseen = Identity(os.getpid() + 2**22, 0, "earlier" if has_rebooted else boot_id())
    with monkeypatch.context() as patch:
        if is_foreign:
            patch.setattr(state, "own_pid_namespace", lambda: "pid:[1]")
        state.write(state.State(layout, unseen, ready=True))
    lab.sweep("run-", tmp_path)
    assert layout.directory.exists() == stays
