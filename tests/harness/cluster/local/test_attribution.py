"""Steps of real processes get the operation of the request that is running."""

from itertools import count

from stormcellar.harness.cluster.local.attribution import TURN_NS, Attribution
from stormcellar.harness.statements.recording import Decoded
from stormcellar.harness.statements.step import Step


class Traffic:
    """Does what the relay does, with a clock that ticks at each event."""

    def __init__(self):
        self.attribution = Attribution()
        self.clock = count(1)

    def send(self, sender, receiver, connection, is_held=False):
        operation = self.attribution.operation(sender, connection)
        step = Step(sender, receiver, connection, "other", operation, None, Decoded(), next(self.clock))
        self.attribution.sent(step)
        if not is_held:
            self.attribution.arrived(step, next(self.clock))
        return step

    def answer(self, step, is_in_transaction=False):
        step.answered_ns, step.content.is_in_transaction = next(self.clock), is_in_transaction
        self.attribution.delivered(step, next(self.clock))

    def request(self, operation):
        self.attribution.began(operation)
        return self.send("clients", "app", connection=100 + operation)


def test_statement_belongs_to_running_request():
    traffic = Traffic()
    assert traffic.request(0).operation == 0
    held = traffic.send("app", "db", 1, is_held=True)
    second = traffic.request(1)
    beside = traffic.send("app", "db", 2)
    traffic.answer(beside)
    traffic.answer(second)
    traffic.answer(held)
    assert [held.operation, beside.operation, traffic.send("app", "db", 2).operation] == [0, 1, 0]


def test_transaction_keeps_its_request():
    traffic = Traffic()
    first = traffic.request(0)
    traffic.answer(traffic.send("app", "db", 1), is_in_transaction=True)
    traffic.answer(first)
    traffic.request(1)
    commit = traffic.send("app", "db", 1)
    traffic.answer(commit)
    assert [commit.operation, traffic.send("app", "db", 1).operation] == [0, 1]


def test_other_steps_have_no_operation():
    traffic = Traffic()
    request = traffic.request(0)
    of_worker, of_harness = traffic.send("worker", "db", 1), traffic.send("clients", "app", 2)
    traffic.answer(request)
    afterwards = traffic.send("app", "db", 3)
    assert [of_worker.operation, of_harness.operation, afterwards.operation] == [None, None, None]


def test_operation_passes_through_inner_service():
    traffic = Traffic()
    traffic.request(4)
    traffic.send("app", "billing", 1)
    assert traffic.send("billing", "db", 2).operation == 4


def test_unblocked_request_waits_its_turn():
    traffic = Traffic()
    traffic.request(0)
    commit = traffic.send("app", "db", 1)
    traffic.request(1)
    blocked = traffic.send("app", "db", 2)
    assert traffic.attribution.turn_ns(commit) == 0
    traffic.answer(commit)
    assert traffic.attribution.turn_ns(blocked) == commit.delivered_ns + TURN_NS
    assert traffic.send("app", "cache", 3).operation == 0
    assert traffic.attribution.turn_ns(blocked) == 0


def test_closed_connection_ends_the_wait():
    traffic = Traffic()
    traffic.request(0)
    traffic.send("app", "db", 1)
    traffic.request(1)
    traffic.send("app", "db", 2)
    traffic.attribution.closed(1)
    assert traffic.send("app", "db", 3).operation == 0
