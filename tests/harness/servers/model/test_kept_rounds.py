"""The cost of loading a search must not grow with the rounds that it keeps for a step."""

from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.servers.model.steps import KeptRound, Setup, Step


class CountingRecord:
    """Stands for a `RoundRecord` without a failpoint, and counts how often its program is asked for."""

    looks = 0

    @property
    def program(self):
        self.looks += 1
        return Program()


def test_keeping_ignores_earlier_rounds():
    step, record = Step(), CountingRecord()
    for number in range(100):
        step.keep(KeptRound(Setup(3, (f"size={number}",)), record))
    assert len(step.kept) == 100
    assert record.looks <= 2 * 100
