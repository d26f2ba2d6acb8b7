import pytest

from stormcellar.harness.simulator.inside.line_accesses import accesses_by_line


@pytest.mark.parametrize(
    ("line", "assigned", "mutated"),
    [
        ("len(self.items)", [], []),
        ("self.sums.get(key)", [], []),
        ("self.pool.size = 1", ["self.pool.size"], []),
        ("total += 1", ["total"], ["total"]),
        ("del self.items[:index]", [], ["self.items"]),
        ("rooms[name].append(guest)", [], ["rooms"]),
        ("rooms[name].size = 1", [], ["rooms"]),
        ("heapq.heappush(self.queue, job)", [], ["self.queue"]),
    ],
)
def test_changes_are_told_from_reads(line, assigned, mutated):
    accesses = accesses_by_line(f"\n{line}")[2]
    assert [".".join(access.path) for access in accesses if access.assigns] == assigned
    assert [".".join(access.path) for access in accesses if access.mutates] == mutated
