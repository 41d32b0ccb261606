"""Which servers a replication account admits."""

import pytest

from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.setup.model import ServerSetup
from services.planning.setup.replication_hosts import missing_addresses

MASTER = Instance(key=InstanceKey("db1.example.com", 3306), ip_address="192.0.2.11")


def missing(hosts, server=MASTER, **variables):
    return missing_addresses(ServerSetup(MASTER, variables, account_hosts={"repl": hosts}), "repl", [server])


@pytest.mark.parametrize(
    "host", ["%", "", "192.0.2.%", "192.0.2.1_", "192.0.2.0/24", "192.0.2.0/255.255.255.0", "%.EXAMPLE.com"]
)
def test_a_pattern_or_a_network_admits_a_server(host):
    assert missing(["192.0.2.12", host]) == []


@pytest.mark.parametrize("host", ["192.0.2.1", "192.0.3.%", "192.0.2.12/30", "db2.example.com", "localhost"])
def test_an_account_for_other_hosts_does_not(host):
    assert missing([host]) == ["192.0.2.11"]


def test_a_name_counts_only_if_the_server_resolves_names():
    assert missing(["db1.example.com"], skip_name_resolve="ON") == ["192.0.2.11"]


def test_nothing_is_missing_for_a_working_replica_or_if_the_accounts_cannot_be_listed():
    replica = Instance(key=MASTER.key, ip_address="192.0.2.12", receiver_state=ThreadState.RUNNING)
    assert missing(["10.0.0.12"], replica) == missing([]) == []
