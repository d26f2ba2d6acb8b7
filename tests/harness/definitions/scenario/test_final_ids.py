from stormcellar import Op, Scenario, operation
from stormcellar.harness.definitions.scenario.workload import ScenarioWorkload


class Reading(Scenario):
    @operation(reads=True)
    def look(self): ...


def test_final_reads_leave_next_ids_free():
    """An operation of the quiet phase would otherwise count as a further attempt of a final read."""
    history = [Op(process=0, type=type, f="look", key="5000") for type in ("invoke", "ok")]
    (read,) = ScenarioWorkload(Reading, 1, ["n1"])._final_reads(history)
    assert int(read.key) > 100_000
