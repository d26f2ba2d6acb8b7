"""Run directories of format 1 recorded a failed assertion as an `ok` event."""

from stormcellar.checkers.formats import read_history
from stormcellar.checkers.history import Incident

OLD = """\
{"process":0,"f":"pay","key":"7"}
{"process":0,"type":"ok","f":"pay","key":"7","value":{"broken":%s,"attempt":2}}
{"process":0,"f":"write","key":"8"}
{"process":0,"type":"ok","f":"write","key":"8","value":{"broken":true}}
"""


def test_failed_assertion_is_converted(tmp_path):
    broken = '{"place":"test_shop.py:3","message":"twice","lines":["E   twice"],"named":["7"]}'
    (tmp_path / "history.jsonl").write_text(OLD % broken)
    _, failed, _, other = read_history(tmp_path / "history.jsonl")
    assert failed.assertion == Incident("assertion", "twice", "test_shop.py:3", ("E   twice",), ("7",))
    assert (failed.type, failed.value) == ("fail", {"attempt": 2})
    assert (other.type, other.value, other.assertion) == ("ok", {"broken": True}, None)
