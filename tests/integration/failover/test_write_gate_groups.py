"""The asynchronous replica of a group member is never promoted beside its group."""

import asyncio
from contextlib import ExitStack

import pytest

from services.changes.errors import ChangeRefusedError
from services.sandbox.flavours import MARIADB, MYSQL
from tests.support.backends.group_replication import GroupReplication
from tests.support.backends.replicated_groups import LoggingGalera, with_replica
from tests.support.changes.operated import Operated
from tests.support.nodes.live_node import live_node

pytestmark = [pytest.mark.timeout(300), pytest.mark.long]

ACCOUNT_QUERY = "SELECT 'unused', 'unused'"


@pytest.mark.parametrize("kind", ["galera", "single-primary", "multi-primary"])
async def test_neither_a_takeover_nor_a_failover_promotes_it(kind, request, tmp_path):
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
                await Operated(node)("graceful-master-takeover", source, replica.key)
            source.kill()
            await node.until(lambda: node.heard("is a member of a") or node.heard("GroupMember"), 40)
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
                return " ".join(why for view in node.views() for one in view.findings for why in one.reasons)

            await node.until(lambda: "has left its group" in reasons(), 40)
            assert "set-writeable" not in reasons() and not await node.recoveries()
            assert topology.master.variable("read_only") == "1"
