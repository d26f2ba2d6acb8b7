"""Requested amounts: the values of operations, and refusals."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.run import execute
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.nemesis.amounts import Amount, Measure, parse_amount
from stormcellar.nemesis.compose import AMOUNTS, make_faults
from stormcellar.nemesis.targets import SIZES
from tests.nemesis.test_faults import FIVE, Recording, invoke, struck

YEAR_MS = 365 * 24 * 60 * 60 * 1000
seeds = st.integers(min_value=0, max_value=2**64 - 1)
sizes = st.sampled_from(sorted(SIZES))
delays_ms = st.integers(1, 2000)
fractions = st.decimals("0.001", "1", places=3).map(float)
jumps_ms = st.integers(-YEAR_MS, YEAR_MS).filter(bool)


def drawn(spec: str, target: str, seed: int) -> Op:
    (fault,) = make_faults(map(FaultSpec.parse, [spec]), FIVE)
    name, _, choice = spec.partition(":")
    kind = re.split("[=@]", choice)[0]
    f = {
        "clock": "clock-bump",
        "stress": f"stress-{kind}",
        "restart": f"restart-{kind}",
    }.get(name, name)
    return struck(fault, fault.draw(f, (target,), seed))


def asked_and_drawn(kind: str, amount: str, target: str, seed: int) -> tuple[dict[str, Any], dict[str, Any]]:
    """The value of the operation that `KIND=AMOUNT@TARGET` gives, and of the one without an amount."""
    asked = drawn(f"{kind}={amount}@{target}", target, seed)
    return asked.value, drawn(f"{kind}@{target}", target, seed).value


@given(st.sampled_from(sorted(AMOUNTS)), seeds)
def test_drawn_amount_is_allowed(asked: str, seed: int) -> None:
    amount = AMOUNTS[asked]
    assert len(parse_amount(asked, amount.draw(seed), amount)) == amount.needed


@given(delays_ms, st.floats(0, 1), sizes, seeds)
def test_packet_delay_amount(delay_ms: int, part: float, target: str, seed: int) -> None:
    deviation_ms = round(part * delay_ms)
    asked, other = asked_and_drawn("packets:delay", f"{delay_ms}/{deviation_ms}", target, seed)
    expected = {"delay_ms": delay_ms} | ({"jitter_ms": deviation_ms} if deviation_ms else {})
    assert asked == other | {"behaviour": expected}
    asked, _ = asked_and_drawn("packets:delay", str(delay_ms), target, seed)
    assert asked["behaviour"] == {"delay_ms": delay_ms, "jitter_ms": delay_ms / 5}


@given(st.sampled_from(["loss", "duplicate", "corrupt"]), fractions, sizes, seeds)
def test_packet_fraction_amount(kind: str, fraction: float, target: str, seed: int) -> None:
    asked, other = asked_and_drawn(f"packets:{kind}", str(fraction), target, seed)
    assert asked == other | {"behaviour": {kind: fraction}}


@given(st.decimals("0.001", "0.4", places=3).map(float), delays_ms, sizes, seeds)
def test_packet_reorder_amount(fraction: float, delay_ms: int, target: str, seed: int) -> None:
    asked, other = asked_and_drawn("packets:reorder", f"{fraction}/{delay_ms}", target, seed)
    assert asked == other | {"behaviour": {"delay_ms": delay_ms, "reorder": fraction}}
    asked, _ = asked_and_drawn("packets:reorder", str(fraction), target, seed)
    assert asked == other | {"behaviour": {**other["behaviour"], "reorder": fraction}}


@given(st.integers(100, 10_000), fractions, st.integers(1, 20), sizes, seeds)
def test_rate_memory_and_rounds_amounts(
    rate_kbit: int, fraction: float, rounds: int, target: str, seed: int
) -> None:
    asked, other = asked_and_drawn("packets:rate", str(rate_kbit), target, seed)
    assert asked == other | {"behaviour": {"rate_kbit": rate_kbit}}
    asked, other = asked_and_drawn("stress:memory", str(fraction), target, seed)
    assert asked == other | {"fraction": fraction}
    asked, other = asked_and_drawn("restart:storm", str(rounds), target, seed)
    assert {"rounds": 3} | asked == other | {"rounds": rounds}


@given(jumps_ms, st.integers(1, 10_000), st.integers(-100_000, 100_000).filter(bool), sizes, seeds)
def test_clock_amounts_for_all_nodes(
    jump_ms: int, period_ms: int, rate_ppm: int, target: str, seed: int
) -> None:
    for spec, parts in (
        (f"clock:{target}={jump_ms:+}", {"offsets_ms": jump_ms}),
        (f"strobe:{target}={jump_ms}/{period_ms}", {"deltas_ms": jump_ms, "period_ms": period_ms}),
        (f"drift:{target}={rate_ppm:+}", {"rates_ppm": rate_ppm}),
    ):
        asked, other = drawn(spec, target, seed).value, drawn(spec.partition("=")[0], target, seed).value
        assert asked.keys() == other.keys()
        for name, amount in parts.items():
            struck = other[name]
            assert asked[name] == (dict.fromkeys(struck, amount) if isinstance(struck, dict) else amount)


@pytest.mark.parametrize(
    ("spec", "amounts"),
    [
        ("packets:delay@minority", {"kind": "delay", "behaviour": {"delay_ms": 200, "jitter_ms": 40}}),
        ("packets:loss@minority", {"kind": "loss", "behaviour": {"loss": 0.4}}),
        ("packets:reorder@minority", {"kind": "reorder", "behaviour": {"delay_ms": 100, "reorder": 0.1}}),
        ("packets:rate@minority", {"kind": "rate", "behaviour": {"rate_kbit": 4000}}),
        ("stress:memory@minority", {"fraction": 0.9}),
        ("restart:storm@minority", {}),
        ("clock:minority", {"offsets_ms": {"n1": 604, "n2": 147}}),
        ("strobe:minority", {"deltas_ms": {"n1": 604, "n2": 147}, "period_ms": 425}),
        ("drift:minority", {"rates_ppm": {"n1": 640, "n2": 160}}),
    ],
)
def test_values_drawn_by_fixed_seed(spec: str, amounts: dict[str, Any]) -> None:
    named = {} if spec.endswith(":minority") else {"nodes": ["n1", "n2"]}
    assert drawn(spec, "minority", 7).value == {"target": "minority"} | named | amounts


def test_amount_for_role() -> None:
    class Telling(Recording):
        role_names = ("steward",)

        async def roles(self) -> dict[str, tuple[str, ...]]:
            return {"steward": ("n4",)}

    cluster = Telling()
    done = invoke(drawn("clock:steward=-7", "steward", 3), cluster, ("clock:steward=-7",))
    assert cluster.told == [("bump", {"n4": -7})]
    assert done.value["offsets_ms"] == {"n4": -7}


def test_storm_rounds_from_operation() -> None:
    for spec, rounds in (("restart:storm=5@n2", 5), ("restart:storm@n2", 3)):
        cluster = Recording()
        invoke(drawn(spec, "n2", 1), cluster)
        assert cluster.told == [("kill", ("n2",)), ("start", ("n2",))] * rounds


@pytest.mark.parametrize(
    ("text", "spec"),
    [
        ("kill", FaultSpec("kill")),
        ("packets:loss", FaultSpec("packets", "loss")),
        ("packets:loss@n1+n3", FaultSpec("packets", "loss", None, "n1+n3")),
        ("packets:loss=0.3", FaultSpec("packets", "loss", "0.3")),
        ("packets:loss=0.3@n1+n3", FaultSpec("packets", "loss", "0.3", "n1+n3")),
        ("clock:one=+5000", FaultSpec("clock", "one", "+5000")),
        ("clock:one=", FaultSpec("clock", "one", "")),
        ("packets:loss=@n1", FaultSpec("packets", "loss", "", "n1")),
        ("clock:=5", FaultSpec("clock", "", "5")),
        ("packets:loss@n1=0.3", FaultSpec("packets", "loss", None, "n1=0.3")),
        ("packets:loss=0.3@", FaultSpec("packets", "loss", "0.3", "")),
        ("clock:one=5=6", FaultSpec("clock", "one", "5=6")),
    ],
)
def test_fault_spec_parts(text: str, spec: FaultSpec) -> None:
    assert FaultSpec.parse(text) == spec
    assert str(spec) == text


def test_amounts_in_ledger(tmp_path: Path) -> None:
    asked = ("packets:loss=1@n1", "clock:one=+5000")
    plan = Plan(faults=asked, time_limit_s=5, fault_interval_s=2, rate=20, seed=1)
    pieces, run_dir = catalog.assemble(plan), RunDir(tmp_path)
    recorded = execute(plan, pieces, run_dir)
    run_dir.write_faults(ledger(recorded.history, pieces.requested))
    entries = json.loads((tmp_path / "faults.json").read_text())
    assert all(entry["observed"] for entry in entries)
    told = {entry["fault"]: entry["value"] for entry in entries}
    assert (told["packets"]["nodes"], told["packets"]["behaviour"]) == (["n1"], {"loss": 1})
    assert list(told["clock"]["offsets_ms"].values()) == [5000]


FRACTION = "a FRACTION from 0.001 to 1"
JUMP = f"a nonzero whole JUMP_MS from -{YEAR_MS} to {YEAR_MS}"
DELAY = "a whole DELAY_MS from 1 to 2000 and a whole DEVIATION_MS from 0 to 2000"


@pytest.mark.parametrize(
    ("spec", "allowed"),
    [
        *(
            (f"packets:loss={text}", FRACTION)
            for text in ("2", "abc", "nan", "inf", "", "-0.1", "0", "0.0001")
        ),
        *((f"packets:loss={text}", FRACTION) for text in ("30%", "1e-1", "0.1/0.2", "1_0", "0." + 16 * "1")),
        *((f"packets:delay={text}", DELAY) for text in ("-3", "0", "2001", "80/", "/20", "80/-1", "1/2/3")),
        ("packets:delay=1.5", DELAY),
        ("packets:reorder=0.5", "a FRACTION from 0.001 to 0.4 and a whole DELAY_MS from 1 to 2000"),
        ("packets:rate=99", "a whole RATE_KBIT from 100 to 10000"),
        ("stress:memory=1.01", FRACTION),
        *((f"clock:one={text}", JUMP) for text in ("", "0", "1e400", "nan", "5s", "+", f"{YEAR_MS + 1}")),
        ("clock:one=" + 5000 * "9", JUMP),
        *((f"strobe:one={text}", JUMP) for text in ("500", "500/", "500/0", "0/100", "500/10001")),
        ("drift:all=200000", "a nonzero whole RATE_PPM from -100000 to 100000"),
        ("drift:all=-100001", "a nonzero whole RATE_PPM from -100000 to 100000"),
        ("restart:storm=0", "a whole ROUNDS from 1 to 20"),
    ],
)
def test_amount_out_of_range(spec: str, allowed: str) -> None:
    place = spec.partition("=")[0]
    with pytest.raises(ValueError, match=rf"^{re.escape(f'{spec}: must be {place}=')}\S+, with .*{allowed}"):
        make_faults(map(FaultSpec.parse, [spec]), FIVE)


@pytest.mark.parametrize(
    ("spec", "said"),
    [
        ("packets:delay=10/11", "packets:delay=10/11: the deviation is more than the delay"),
        ("stress:cpu=2", "stress:cpu=2: stress:cpu has no amount"),
        ("restart:rolling=2@all", "restart:rolling=2: restart:rolling has no amount"),
        (
            "packets:lag=3",
            "packets:lag=3: must be delay, loss, duplicate, reorder, corrupt, rate, optionally followed by =",
        ),
        ("packets:loss@n1=0.3", "packets:loss@n1=0.3: must be one, minority, majority, all, or nodes"),
        ("clock:n9=5", "clock:n9=5: must be one, minority, majority, all, or nodes"),
        ("clock:=5", "clock:=5: must be one, minority, majority, all, or nodes"),
        ("clock:one=5@n1", "clock:one=5@n1: must be one, minority, majority, all, or nodes"),
        ("kill:one=3", "kill:one=3: must be one, minority, majority, all, or nodes"),
        ("disk:full=100", "disk:full=100: disk:full has no amount"),
    ],
)
def test_amount_where_none_is_allowed(spec: str, said: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(said)}"):
        make_faults(map(FaultSpec.parse, [spec]), FIVE)


def test_amount_at_range_limits() -> None:
    for place, amount in AMOUNTS.items():
        for text in (
            "/".join(str(m.least) for m in amount.measures),
            "/".join(str(m.most) for m in amount.measures),
        ):
            make_faults(map(FaultSpec.parse, [f"{place.replace('TARGET', 'all')}={text}"]), FIVE)


def test_description_of_amounts() -> None:
    parts = (Measure("A", 1, 2), Measure("B", -3, 3), Measure("C", 0.5, 1, whole=False))
    assert str(Amount(parts[:1])) == "=A, with a whole A from 1 to 2"
    assert Amount(parts, needed=2).form == "=A/B[/C]"
    assert str(parts[1]) == "a nonzero whole B from -3 to 3"
