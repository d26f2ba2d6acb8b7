"""The tests whose search made `races-accepted.txt` and `runs/races`."""

import hostel


def test_book():
    hostel.migrate()
    assert hostel.app.test_client().post("/rooms/1/book").status_code == 200


def test_review():
    hostel.migrate()
    assert hostel.app.test_client().post("/reviews").status_code == 200
