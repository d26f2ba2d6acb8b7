"""Which writes of a request are those of a fake that stages a conflict."""

import pytest

from stormcellar.harness.races.model.operations import Operation, RequestId, SentWrite, Suite
from stormcellar.harness.races.planning.staged import set_aside_staged_writes

VIEW, SERVICE = ("/shop/views.py", 5, "pay"), ("/shop/services.py", 7, "charge")
FAKE, TEST = ("/shop/checks.py", 3, "fake"), ("/shop/checks.py", 9, "test_pay")


@pytest.mark.parametrize(
    ("frames", "table", "is_staged"),
    [
        ((FAKE, VIEW, TEST), "orders", True),
        ((FAKE, VIEW, TEST), "sent_mails", False),
        ((VIEW, TEST), "orders", False),
        ((SERVICE, FAKE, VIEW, TEST), "orders", False),  # a spy, or a stand-in for on_commit
        ((FAKE, TEST), "orders", False),  # the view itself stands in the test's file
    ],
)
def test_only_fakes_stage_writes(frames, table, is_staged):
    id = RequestId("test_pay", "call", "POST", 0)
    operation = Operation(id, "POST /pay", 200, "", reads=frozenset({"orders"}))
    write = SentWrite(frames, f"DELETE FROM {table}", frozenset({table}), 1, operation.route, id)
    suite = Suite({"test_pay": TEST[0]}, [operation], [write])
    set_aside_staged_writes(suite)
    assert [name for name, _ in suite.operations[0].staged_writes] == ([table] if is_staged else [])
    assert suite.writes == ([] if is_staged else [write])


def test_fake_may_use_own_delete(tmp_path):
    """The model only passes the deletion on, and the view names that model but has not asked for it."""
    file = tmp_path / "shop.py"
    file.write_text(
        "class Order:\n    def delete(self):\n        super().delete()\n"
        "def pay():\n    Order.objects.filter(pk=find(Order).pk)\n"
    )
    frames = (str(file), 3, "delete"), FAKE, (str(file), 5, "pay"), VIEW
    id = RequestId("test_pay", "call", "POST", 0)
    operation = Operation(id, "POST /pay", 200, "", reads=frozenset({"orders"}))
    write = SentWrite(frames, "DELETE FROM orders", frozenset({"orders"}), 1, operation.route, id)
    suite = Suite({"test_pay": TEST[0]}, [operation], [write])
    set_aside_staged_writes(suite)
    assert suite.operations[0].staged_writes
