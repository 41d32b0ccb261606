"""Tests the warnings of `check` and the health endpoint about unverified TLS and missing authentication."""

from dataclasses import replace

import pytest

from services.config import Settings
from services.node.health_warnings import access_warnings
from tests.unit.planning.recorded_site import Site


@pytest.mark.parametrize(
    ("settings", "uses_tls", "keys"),
    [
        ({}, False, []),
        ({}, True, ["MySQLTopologySSLCAFile"]),
        ({"MySQLTopologyUseMutualTLS": True}, False, ["MySQLTopologySSLCAFile"]),
        ({"MySQLTopologySSLCAFile": "ca.pem"}, True, []),
        ({"MySQLTopologySSLSkipVerify": True}, True, []),
        ({"ListenAddress": ":3000"}, False, ["AuthenticationMethod"]),
        ({"ListenAddress": ":3000", "AuthenticationMethod": "basic", "HTTPAuthUser": "dba"}, False, []),
    ],
)
def test_each_warning_names_its_key(settings, uses_tls, keys):
    inventory = Site(is_polled_over_tls=uses_tls).inventory
    found = access_warnings(inventory, replace(Settings(ListenAddress="127.0.0.1:3000"), **settings), 0.0)
    assert [text.partition(":")[0] for text in found] == keys
