"""The probes of single anomalies, on histories as Jepsen's tests record them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.bank import Bank, TransfersKept
from stormcellar.checkers.choice import choose, renamed
from stormcellar.checkers.formats import load_history
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.transactions.dirty_reads import DirtyReads
from stormcellar.checkers.transactions.long_fork import LongFork
from stormcellar.checkers.verdict import Status, Verdict
from tests.support.containers import events

FORK = """
{:type :invoke, :f :write, :process 0, :value [[:w 0 1]]}
{:type :ok,     :f :write, :process 0, :value [[:w 0 1]]}
{:type :invoke, :f :write, :process 1, :value [[:w 1 1]]}
{:type :ok,     :f :write, :process 1, :value [[:w 1 1]]}
{:type :invoke, :f :read, :process 0, :value [[:r 1 nil] [:r 0 nil]]}
{:type :ok,     :f :read, :process 0, :value [[:r 1 nil] [:r 0 1]]}
{:type :invoke, :f :read, :process 1, :value [[:r 0 nil] [:r 1 nil]]}
{:type :ok,     :f :read, :process 1, :value [[:r 0 nil] [:r 1 1]]}
"""
INSERTS = """
{:type :invoke, :f :insert, :process 0, :value [7 [nil 1]]}
{:type :invoke, :f :insert, :process 1, :value [7 [2 nil]]}
{:type :ok,     :f :insert, :process 1, :value [7 [2 nil]]}
{:type :ok,     :f :insert, :process 0, :value [7 [nil 1]]}
"""
CAUSAL = """
{:type :invoke, :f :read-init, :process 0, :value [3 nil], :link :init}
{:type :ok,     :f :read-init, :process 0, :value [3 0], :position 17}
{:type :invoke, :f :write, :process 0, :value [3 1], :link 17}
{:type :ok,     :f :write, :process 0, :value [3 1], :position 18}
{:type :invoke, :f :read, :process 0, :value [3 nil], :link 18}
{:type :ok,     :f :read, :process 0, :value [3 0], :position 19}
"""
RECORDS = """
{:type :invoke, :f :write, :process 0, :value 5}
{:type :ok,     :f :write, :process 0, :value 5}
{:type :invoke, :f :read, :process 1, :value 5}
{:type :ok,     :f :read, :process 1, :value 5}
{:type :invoke, :f :refresh, :process 0, :value nil}
{:type :ok,     :f :refresh, :process 0, :value nil}
{:type :invoke, :f :strong-read, :process 0, :value nil}
{:type :ok,     :f :strong-read, :process 0, :value #{4}}
"""
ROWS = """
{:type :invoke, :f :write, :process 0, :value 5}
{:type :fail,   :f :write, :process 0, :value 5}
{:type :invoke, :f :read, :process 1, :value nil}
{:type :ok,     :f :read, :process 1, :value [-1 5 -1 -1]}
{:type :invoke, :f :read, :process 1, :value nil}
{:type :ok,     :f :read, :process 1, :value [-1 -1 -1 -1]}
"""


def judged(text: str, tmp_path: Path) -> Verdict:
    """The verdict of the checker that fits the operations."""
    file = tmp_path / "history.edn"
    file.write_text(text)
    history = renamed(load_history(file).history, None)
    return CHECKERS[str(choose(history).checker)]().check(history)


@pytest.mark.parametrize(
    ("text", "checker", "anomaly", "breaks"),
    [
        (FORK, "long-fork", "G-nonadjacent", ["snapshot-isolation", "repeatable-read"]),
        (INSERTS, "write-skew", "G2", ["serializable"]),
        (ROWS, "dirty-reads", "G1a", ["read-committed"]),
    ],
)
def test_anomalies_as_jepsen_records_them(
    text: str, checker: str, anomaly: str, breaks: list[str], tmp_path: Path
) -> None:
    verdict = judged(text, tmp_path)
    assert (verdict.checker, verdict.status) == (checker, Status.INVALID)
    assert verdict.details["anomalies"][anomaly] == 1
    assert verdict.details["breaks"] == breaks
    assert len(verdict.details["operations"]) == 2


def test_lost_records_in_strong_reads(tmp_path: Path) -> None:
    verdict = judged(RECORDS, tmp_path)
    assert verdict.details["anomalies"] == {"G-single-realtime": 1}
    assert judged(RECORDS.replace("#{4}", "#{4 5}"), tmp_path).status is Status.VALID


def test_causal_probe_of_one_session(tmp_path: Path) -> None:
    verdict = judged(CAUSAL, tmp_path)
    assert (verdict.checker, verdict.details["breaks"]) == ("causal-probe", ["causal"])
    assert judged(CAUSAL.replace("[3 0], :position 19", "[3 1]"), tmp_path).status is Status.VALID


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("long-fork", "0write:[[w,x,1]] 0write=[[w,x,1]]"),
        ("long-fork", "0read 0read=[[r,x,1],[r,y,1]]"),
        ("write-skew", "0insert:[1,nil] 0insert=[1,nil]"),
        ("write-skew", "0insert:[1,nil] 0insert! 0insert:[nil,2] 0insert!"),
        ("dirty-reads", "0write:1 0write=1"),
        ("causal-probe", "0write:1 0write=1"),
        ("causal-reverse", "0write:1 0write=1 1read 1read=[]"),
        ("bank", "0transfer:1 0transfer=1"),
    ],
)
def test_nothing_read_is_vacuous(name: str, text: str) -> None:
    assert CHECKERS[name]().check(events(text)).status is Status.VACUOUS


def read(process: int, **values: Any) -> list[Op]:
    """A read of several keys, as a transaction."""
    asked = [["r", key, None] for key in values]
    done = [["r", key, value] for key, value in values.items()]
    return [Op(process=process, f="txn", value=asked), Op(process=process, type="ok", f="txn", value=done)]


def test_long_fork_across_groups() -> None:
    orders = [*read(0, x=1, y=None), *read(0, y=1, z=None)]
    assert LongFork().check(orders).status is Status.VALID
    verdict = LongFork().check(orders + read(0, z=1, x=None))
    assert verdict.status is Status.INVALID
    assert len(verdict.details["operations"]) == 3


def test_long_fork_needs_single_writes() -> None:
    with pytest.raises(HistoryError, match="--checker isolation"):
        LongFork().check(events("0txn:[[w,x,1]] 0txn=[[w,x,1]] 0txn:[[w,x,2]]"))


def test_fractured_reads_are_counted() -> None:
    verdict = DirtyReads().check(events("0write:1 0write=1 1read 1read=[1,2]"))
    assert (verdict.status, verdict.details["anomalies"]) == (Status.VALID, {"fractured-read": 1})


@pytest.mark.parametrize(
    ("transfers", "balances", "status"),
    [
        ("0transfer:{0} 0transfer={0}", (15, 25), Status.VALID),
        ("0transfer:{0} 0transfer={0}", (20, 20), Status.INVALID),
        ("0transfer:{0} 0transfer?", (17, 23), Status.VACUOUS),
        ("0transfer:{0} 0transfer={0} 1transfer:{0} 1transfer?", (12, 28), Status.VALID),
        ("0transfer:{0} 0transfer={0} 1transfer:{0} 1transfer?", (20, 20), Status.INVALID),
        ("0transfer:{0} 0transfer={0} 1transfer:{0} 1transfer!", (10, 30), Status.INVALID),
    ],
)
def test_transfers_lost_as_a_whole(transfers: str, balances: tuple[int, int], status: Status) -> None:
    last = " 2read 2read={{a~{},b~{}}}".format(*balances)
    history = events(transfers.format("{from~a,to~b,amount~5}") + last)
    assert TransfersKept(20).check(history).status is status
    assert Bank().check(history).status is Status.VALID


def test_total_of_each_read() -> None:
    history = events("0read 0read={a~5,b~5} 0read 0read={a~4,b~5} 0read 0read={a~4,b~6}")
    verdict = Bank().check(history)
    assert verdict.details["totals"] == [10, 9, 10]
    assert (verdict.details["wrong"], verdict.details["total"]) == (1, 10)
    assert Bank(total=9).check(history).details["wrong"] == 2


def test_odd_first_read_is_blamed() -> None:
    verdict = Bank().check(events("0read 0read={a~4,b~5} 1read 1read={a~5,b~5} 1read 1read={a~4,b~6}"))
    assert (verdict.details["wrong"], verdict.details["total"]) == (1, 10)
    assert verdict.summary.startswith("at event 1 the total is 9, not 10")


def test_tie_blames_no_read() -> None:
    verdict = Bank().check(events("0read 0read={a~4,b~5} 1read 1read={a~5,b~5}"))
    assert verdict.status is Status.INVALID
    assert "do not show which is right" in verdict.summary
