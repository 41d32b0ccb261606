"""Parsing and printing instance keys."""

from __future__ import annotations

from ipaddress import IPv6Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.model.keys import InstanceKey, InvalidInstanceKeyError, host_and_port, same_host

PORTS = st.integers(min_value=1024, max_value=65535)
ADDRESSES = st.integers(min_value=0, max_value=2**128 - 1).map(lambda number: str(IPv6Address(number)))


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("db1", "db1", 3306),
        ("db1:3307", "db1", 3307),
        ("10.0.0.1:3307", "10.0.0.1", 3307),
        ("::1", "::1", 3306),
        ("::1:3307", "::1", 3307),
        ("[::1]", "::1", 3306),
        ("[::1]:3307", "::1", 3307),
        ("2001:db8::5", "2001:db8::5", 3306),
        ("2001:db8::5:3307", "2001:db8::5", 3307),
        ("2001:db8::1:20", "2001:db8::1:20", 3306),  # too small to be a port
        ("[2001:db8::1:3307]", "2001:db8::1:3307", 3306),
        ("1:2:3:4:5:6:7:8000", "1:2:3:4:5:6:7:8000", 3306),  # a whole address
        ("1:2:3:4:5:6:7:8:3307", "1:2:3:4:5:6:7:8", 3307),
    ],
)
def test_a_key_is_parsed_into_host_and_port(text: str, host: str, port: int) -> None:
    assert InstanceKey.parse(text) == InstanceKey(host, port)


@pytest.mark.parametrize("text", ["", ":3306", "db1:x", "db1:0", "db1:65536", "[]:3306", "::1:99999"])
def test_a_key_without_a_host_or_with_a_bad_port_is_rejected(text: str) -> None:
    with pytest.raises(InvalidInstanceKeyError):
        InstanceKey.parse(text)


@given(ADDRESSES, PORTS)
def test_an_ipv6_key_is_parsed_as_printed_and_in_brackets(address: str, port: int) -> None:
    key = InstanceKey(address, port)
    assert InstanceKey.parse(str(key)) == key
    assert InstanceKey.parse(f"[{address}]:{port}") == key
    assert InstanceKey.parse(f"[{address}]", port) == key


@given(st.text(alphabet="[]:.0123456789abcdef", max_size=60))
def test_any_text_can_be_split_into_host_and_port(text: str) -> None:
    host, port = host_and_port(text)
    assert set(host + port) <= set(text)


@pytest.mark.parametrize(
    ("first", "second", "same"),
    [("DB1", "db1", True), ("::1", "0::0:1", True), ("db1", "db10", False), ("::1", "::11", False)],
)
def test_host_comparison_ignores_case_and_ipv6_zero_compression(first: str, second: str, same: bool) -> None:
    assert same_host(first, second) is same
