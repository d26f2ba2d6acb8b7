"""Only an application in PHP gets the files that move its sessions."""

from stormcellar.harness.commands.php_sessions import may_be_php


def test_php_is_recognized(tmp_path):
    assert may_be_php(["php -S {address}"], tmp_path)
    assert not may_be_php(["make serve"], tmp_path)
    (tmp_path / "public").mkdir()
    (tmp_path / "public/index.php").touch()
    assert may_be_php(["make serve"], tmp_path)
