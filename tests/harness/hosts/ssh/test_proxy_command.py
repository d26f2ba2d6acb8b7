"""The values that may go into a `ProxyCommand`."""

import pytest

from stormcellar.harness.hosts.ssh.proxy_command import expanded


@pytest.mark.parametrize("value", ["db-1.example.org", "fe80::1%eth0", "jürgen@example.org"])
def test_plain_words_are_inserted(value):
    assert expanded("nc %h", {"%h": value}) == f"nc {value}"


@pytest.mark.parametrize("value", ["a;b", "a b", "a\n", "-oX", "n[12]", "a^b"])
def test_other_values_are_refused(value):
    with pytest.raises(ValueError, match="cannot use"):
        expanded("nc %h", {"%h": value})
