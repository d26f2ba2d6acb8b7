"""Where `--value-size` and `--preload-keys` are refused."""

import pytest

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.sizes import MIB, parse_size, size_text
from stormcellar.harness.one_run.assembly.catalog import assemble
from tests.support.simulated_runs import short_plan


@pytest.mark.parametrize(("text", "size"), [("0", 0), ("100", 100), ("1.5 kib", 1536), ("1MB", 10**6)])
def test_sizes_are_read_and_written(text, size):
    assert parse_size(text) == parse_size(size_text(size)) == size


@pytest.mark.parametrize(
    ("given", "remedy"),
    [
        ({"value_size": 31}, "from 32B"),
        ({"value_size": MIB + 1}, "up to 1MiB"),
        ({"value_size": MIB, "workload": "bank"}, "up to 128KiB"),
        ({"value_size": 100, "workload": "set", "level": "quorum"}, "--preload-keys"),
        ({"value_size": MIB, "preload_keys": 3000}, "--cluster local"),
        ({"value_size": MIB, "system": "etcd", "cluster": "local"}, "up to 750KiB"),
        ({"value_size": 100, "system": "tests.support.programs:Registers"}, "declare LargeValues"),
        (
            {"preload_keys": 1, "system": "tests.support.programs.services:Counters", "workload": "counter"},
            "read and write",
        ),
    ],
)
def test_refusal_names_remedy(given, remedy):
    with pytest.raises(PlanError, match=remedy):
        assemble(short_plan(**given))
