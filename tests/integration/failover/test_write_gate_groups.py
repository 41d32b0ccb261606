"""The write gate with Group Replication and Galera: no server is made writable alongside its group."""

import asyncio
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from services.changes.errors import ChangeRefusedError
from services.sandbox.flavours import MARIADB, MYSQL
from tests.support.backends.group_replication import GroupReplication
from tests.support.backends.replicated_groups import LoggingGalera, with_replica
from tests.support.changes.operation_runner import OperationRunner
from tests.support.nodes.live_node import live_node

pytestmark = pytest.mark.long

ACCOUNT_QUERY = "SELECT 'unused', 'unused'"


@pytest.mark.parametrize("kind", ["galera", "single-primary", "multi-primary"])
async def test_neither_takeover_nor_failover_promotes_an_async_replica_of_a_group_member(
    kind, request, tmp_path
):
    with ExitStack() as endings:
        if kind == "galera":
            program, flavour = request.getfixturevalue("mariadbd"), MARIADB
            group = LoggingGalera(program)
        else:
            program, flavour = request.getfixturevalue("mysqld"), MYSQL
            group = GroupReplication(program, multi_primary=kind == "multi-primary")
        topology, replica = with_replica(group, program, flavour, endings)
        source = topology.master
        async with live_node(topology, tmp_path, ReplicationCredentialsQuery=ACCOUNT_QUERY) as node:
            with pytest.raises(ChangeRefusedError, match="within the group"):
                await OperationRunner(node)("graceful-master-takeover", source, replica.key)
            source.kill()
            await node.until(
                lambda: (
                    node.messages_containing("is a member of a") or node.messages_containing("GroupMember")
                ),
                40,
            )
            assert replica.variable("read_only") == "1"


async def test_a_member_that_has_left_its_group_is_not_made_writable(mysqld, tmp_path):
    with ExitStack() as endings:
        group = GroupReplication(mysqld, multi_primary=True)
        topology, _ = with_replica(group, mysqld, MYSQL, endings)
        async with live_node(
            topology, tmp_path, RecoverNonWriteableMaster=True, RecoverIntermediateMasterClusterFilters=[]
        ) as node:
            await asyncio.to_thread(topology.master.execute, "STOP GROUP_REPLICATION", timeout_seconds=60)

            def reasons():
                return " ".join(
                    why for view in node.views() for entry in view.findings for why in entry.reasons
                )

            await node.until(lambda: "has left its group" in reasons(), 40)
            assert "set-writeable" not in reasons() and not await node.recoveries()
            assert topology.master.variable("read_only") == "1"


async def test_a_galera_cluster_that_replicates_from_the_master_does_not_block_failover(
    mariadbd, make_mariadb_topology, tmp_path
):
    topology = make_mariadb_topology(replicas=1, semi_sync=None)
    (replica,), group = topology.replicas, LoggingGalera(mariadbd)
    with ExitStack() as endings:
        endings.callback(group.destroy)
        group.start()
        feeder, account = group.servers[0], topology.accounts.orchestray
        feeder.execute(
            f"CREATE USER {account.user} IDENTIFIED BY '{account.password}'",
            f"GRANT ALL ON *.* TO {account.user}",
            "CREATE DATABASE IF NOT EXISTS app",
            "SET GLOBAL gtid_strict_mode = OFF",  # which requires a position in the group's own domain
            f"SET GLOBAL gtid_slave_pos = '{topology.master.variable('gtid_binlog_pos')}'",
        )
        topology._replicate(feeder, topology.master)
        everything = SimpleNamespace(
            servers=(*topology.servers, *group.servers), master=topology.master, accounts=topology.accounts
        )
        async with live_node(everything, tmp_path) as node:
            await node.until(
                lambda: len(node.views()) == 1 and len(node.seen(node.master).cluster_record.members) == 5
            )
            topology.master.kill()
            await node.until(lambda: node.messages_containing(f"promoted {replica.key}"))
            replica.execute("CREATE DATABASE arrives")
            await node.until(
                lambda: all(member.query("SHOW DATABASES LIKE 'arrives'") for member in group.servers)
            )
