"""The test whose search made `races-accepted.txt` and `runs/races`."""

import library


def test_lend():
    library.migrate()
    assert library.app.test_client().post("/books/1/lend").status_code == 200
