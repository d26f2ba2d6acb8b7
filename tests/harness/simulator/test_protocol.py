"""The actions and events between the harness and a process. An unknown one is an error on either side."""

import marshal
from typing import get_args

import pytest

from stormcellar.harness.simulator.protocol import ProtocolError, actions, events
from tests.support.programs.snippets import Machine

KERNEL = "from stormcellar.harness.simulator.inside.kernel import kernel\n"


@pytest.mark.parametrize(("module", "union"), [(actions, actions.Action), (events, events.Event)])
def test_unions_have_every_type(module, union):
    assert set(get_args(union)) == {kind for kind in vars(module).values() if hasattr(kind, "_fields")}


def test_messages_cross_the_link():
    assert marshal.loads(marshal.dumps(events.encoded([events.Room(1, 2)]))) == [("Room", 1, 2)]
    [action] = actions.decoded([("Listen", 80, 5)])
    assert (type(action), action.port, action.backlog) == (actions.Listen, 80, 5)


@pytest.mark.parametrize("message", [("Dance",), ("Close",), ("Close", 1, 2), ("Room", 1, 2)])
def test_malformed_action_is_refused(message):
    with pytest.raises(ProtocolError, match=message[0]):
        actions.decoded([message])


@pytest.mark.real
@pytest.mark.needs("linux", "cc")
class TestWithProcess:
    def test_unknown_action_stops_the_run(self, tmp_path):
        with Machine(tmp_path) as machine, pytest.raises(ProtocolError, match="Dance"):
            machine.run(KERNEL + "kernel.act(type('Dance', (), {}))")

    def test_unknown_event_stops_the_run(self, tmp_path):
        with Machine(tmp_path) as machine:
            machine.start("pass").post(actions.Close(1))
            with pytest.raises(ProtocolError, match="Close"):
                machine.world.run_until(10**9)

    def test_missing_handler_is_noticed(self, tmp_path):
        with Machine(tmp_path) as machine:
            output = machine.run(KERNEL + "del kernel._handlers['Calm']; kernel.check_handlers()")
        assert output.splitlines()[-1].endswith("does not handle Calm")
