"""The death of a replication group member that has replicas outside the group."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from services.sandbox.accounts import Account
from services.sandbox.binaries import Mysqld
from tests.integration.repairs.repair_steps import SETTINGS, wait_for_recoveries
from tests.support.backends.group_replication import GroupReplication
from tests.support.mysql.servers import StandaloneServer
from tests.support.nodes.live_node import live_node
from tests.support.waiting import wait_until


@dataclass(frozen=True)
class _Accounts:
    orchestray: Account


@dataclass(frozen=True)
class _GroupTopology:
    """A stand-in for a topology, with only the attributes that ``live_node`` needs."""

    servers: tuple[StandaloneServer, ...]

    @property
    def master(self) -> StandaloneServer:
        return self.servers[0]

    @property
    def accounts(self) -> _Accounts:
        return _Accounts(self.master.account)


@pytest.mark.essential
async def test_replicas_of_a_dead_group_member_move_to_another_member(mysqld: Mysqld, tmp_path: Path) -> None:
    group = GroupReplication(mysqld, multi_primary=False)
    replica = StandaloneServer(mysqld, group.folder / "replica", {"log-bin": "binlog"})
    try:
        group.start()
        first, dead, _ = group.servers
        replica.password = first.password
        replica.set_up()
        replica.execute(
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{dead.key.hostname}', SOURCE_PORT = {dead.port}, "
            f"SOURCE_USER = '{replica.user}', SOURCE_PASSWORD = '{replica.password}', "
            "SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, GET_SOURCE_PUBLIC_KEY = 1",
            "START REPLICA",
            "SET GLOBAL super_read_only = 1",
        )
        topology = _GroupTopology((*group.servers, replica))
        async with live_node(topology, tmp_path, **SETTINGS) as node:  # type: ignore[arg-type]
            dead.kill()
            await wait_for_recoveries(node)
            (recovery,) = await node.recoveries()
            assert recovery.is_successful, node.messages
            assert recovery.successor_key in {member.key for member in group.servers if member is not dead}
            assert recovery.type == "ReplicationGroupMemberRecovery"
        first.execute("CREATE DATABASE arrives")
        wait_until(lambda: replica.query("SHOW DATABASES LIKE 'arrives'"), 20)
    finally:
        replica.destroy()
        group.destroy()
