"""Names and addresses of the local host."""

from __future__ import annotations

import pytest

from services.model.addresses import is_address, is_allowed, is_loopback


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "localhost", "LocalHost"]
)
def test_loopback_names_and_addresses_are_recognized(host: str) -> None:
    assert is_loopback(host)


@pytest.mark.parametrize(
    "host", ["", "0.0.0.0", "::", "10.0.0.1", "::ffff:10.0.0.1", "localhost.example.com", "db1"]
)
def test_other_names_and_addresses_are_not_loopback(host: str) -> None:
    assert not is_loopback(host)


def test_ip_addresses_are_distinguished_from_host_names() -> None:
    assert [is_address(host) for host in ("10.0.0.1", "fe80::1", "db1", "10.0.0.", "")] == [
        True,
        True,
        False,
        False,
        False,
    ]


@pytest.mark.parametrize("network", ["::ffff:10.0.0.5", "::ffff:10.0.0.0/120", "10.0.0.0/24"])
@pytest.mark.parametrize("prefix", ["", "::ffff:"])
def test_an_allowed_network_matches_in_either_notation(network, prefix):
    assert is_allowed(f"{prefix}10.0.0.5", (network,)) and not is_allowed(f"{prefix}10.0.1.5", (network,))
