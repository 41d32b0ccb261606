"""Changes made to ProxySQL. ``test_proxies.py`` in tests/integration uses real servers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from services.config import ConfigurationError, from_mapping
from services.integrations.proxies.proxysql import ProxySQL
from services.integrations.publish.current_masters import CurrentMasters
from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey
from tests.support.outside.proxysql import ADMIN, READERS, STICKY, WRITERS, ProxySQLStandIn
from tests.support.waiting import wait_until_async as until

A, B, C, X, Y = (InstanceKey("127.0.0.1", port) for port in range(1, 6))
ORDERS = PublishedMaster(cluster_id="c1", alias="orders", key=A, names={A: A, B: B, C: C})
USERS = PublishedMaster(cluster_id="c2", alias="users", key=X, names={X: X, Y: Y})
ORDERS_ON_B = replace(ORDERS, key=B)


class LeaderHarness:
    def __init__(self, keys: dict) -> None:
        self.is_leader, self.read_only_servers, self.messages = True, set(), []
        self.masters = CurrentMasters(self._confirm)
        settings = from_mapping(keys).settings
        self.proxysql = ProxySQL(
            lambda: settings, self.masters, is_leader=lambda: self.is_leader, report=self.messages.append
        )

    async def _confirm(self, key: InstanceKey) -> bool:
        return key not in self.read_only_servers

    async def note(self, text: str) -> None:
        self.messages.append(text)


@asynccontextmanager
async def running_leader(
    proxy: ProxySQLStandIn, *masters: PublishedMaster, **keys: object
) -> AsyncIterator[LeaderHarness]:
    login = {"ProxySQLAdminUser": ADMIN.user, "ProxySQLAdminPassword": ADMIN.password}
    hostgroups = {"ProxySQLWriterHostgroup": WRITERS, "ProxySQLReaderHostgroup": READERS}
    leader = LeaderHarness({"ProxySQLAdminAddress": proxy.address, **login, **hostgroups, **keys})
    leader.masters.reported(masters)
    task = asyncio.create_task(leader.proxysql.run())
    try:
        yield leader
    finally:
        assert task.cancel(), task.exception()
        await asyncio.wait({task})


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> Iterator[ProxySQLStandIn]:
    for name in ("_CHECK_SECONDS", "_AGAIN_SECONDS"):
        monkeypatch.setattr(f"services.integrations.proxies.proxysql_keeper.{name}", 0.02)
    with ProxySQLStandIn() as proxy:
        proxy.fill(A, B, C)
        yield proxy


async def gets_no_writes(proxy: ProxySQLStandIn) -> bool:
    await until(lambda: proxy.statements.count("SELECT * FROM runtime_mysql_servers") > 2)
    return all(statement.startswith("SELECT") for statement in proxy.statements)


async def test_the_new_writer_inherits_limits_and_the_old_one_is_a_reader_once_it_replicates(proxy) -> None:
    proxy.change("UPDATE mysql_servers SET max_connections = 77, comment = 'Zoë''s  \\' WHERE port = 1")
    proxy.change("UPDATE mysql_servers SET status = 'OFFLINE_HARD' WHERE port = 3")
    async with running_leader(proxy, ORDERS_ON_B) as leader:
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
        assert proxy.servers(column="max_connections") == {B: 77}
        assert proxy.servers(READERS, layer="disk_") == {A: "OFFLINE_SOFT", B: "ONLINE", C: "OFFLINE_HARD"}
        assert proxy.statements.count("LOAD MYSQL SERVERS TO RUNTIME") == 1
        leader.masters.reported([replace(ORDERS_ON_B, readers=frozenset({A}))])
        await until(lambda: proxy.servers(READERS)[A] == "ONLINE")
        assert proxy.servers(READERS, "comment")[A] == "Zoë's \\"
        await until(lambda: proxy.servers(READERS) == {A: "ONLINE"})
        assert leader.messages == [f"ProxySQL {proxy.address}: hostgroup 10 now routes to {B} instead of {A}"]


async def test_a_promoted_reader_is_deleted_only_once_its_transactions_have_ended(proxy) -> None:
    proxy.count_in_use(B, 1, READERS)
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({C}))):
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({C}))):  # the next leader
        proxy.statements.clear()
        assert await gets_no_writes(proxy)
        assert proxy.servers(READERS)[B] == "OFFLINE_SOFT"
        proxy.count_in_use(B, -1, READERS)
        await until(lambda: B not in proxy.servers(READERS))


async def test_a_draining_reader_serves_again_if_it_is_demoted(proxy) -> None:
    proxy.count_in_use(B, 1, READERS)
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({C}))) as leader:
        await until(lambda: proxy.servers(READERS)[B] == "OFFLINE_SOFT")
        leader.masters.reported([replace(ORDERS, readers=frozenset({B, C}))])
        await until(lambda: proxy.servers(READERS) == {B: "ONLINE", C: "ONLINE"})
        assert proxy.servers(READERS, "comment")[B] == ""


async def test_a_load_leaves_a_galera_cluster_on_the_same_proxy_with_one_writer(proxy) -> None:
    galera = 30
    proxy.change(
        f"INSERT INTO mysql_servers (hostgroup_id, hostname, port) VALUES ({galera}, '127.0.0.1', 4)"
    )
    proxy.change(
        f"INSERT INTO mysql_servers (hostgroup_id, hostname, port) VALUES ({galera}, '127.0.0.1', 5)"
    )
    proxy.monitor_galera(galera, seconds=60)
    async with running_leader(proxy, ORDERS_ON_B):
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
    assert proxy.servers(galera) == {X: "SHUNNED", Y: "ONLINE"}
    assert proxy.servers(galera, layer="disk_") == {X: "ONLINE", Y: "ONLINE"}


@pytest.mark.parametrize(
    "wrong", ["DELETE FROM mysql_servers WHERE port = 1", "UPDATE mysql_servers SET hostgroup_id = 10"]
)
async def test_external_changes_to_the_writer_hostgroup_are_repaired(proxy, wrong: str) -> None:
    async with running_leader(proxy, ORDERS):
        assert await gets_no_writes(proxy)
        proxy.change(wrong)
        await until(lambda: proxy.servers() == {A: "ONLINE"})


@pytest.mark.parametrize("status", ["OFFLINE_SOFT", "SHUNNED"])
async def test_a_server_that_was_taken_offline_externally_stays_offline(proxy, status: str) -> None:
    proxy.change(f"UPDATE mysql_servers SET status = '{status}'")
    async with running_leader(proxy, replace(ORDERS, readers=frozenset({B, C}))):
        assert await gets_no_writes(proxy)


async def test_only_a_confirmed_master_is_written_and_only_by_the_leader(proxy) -> None:
    async with running_leader(proxy, ORDERS_ON_B) as leader:
        leader.read_only_servers.add(B)
        assert await gets_no_writes(proxy)

        async def confirm_and_lose_the_lease(_key: InstanceKey) -> bool:
            leader.is_leader = False
            return True

        leader.masters.confirm = confirm_and_lose_the_lease
        await until(lambda: not leader.is_leader)
        async with leader.proxysql.held("c1", A, B, leader.note):  # waits for the running pass
            assert proxy.servers() == {A: "ONLINE"}


async def test_global_settings_never_route_a_hostgroup_to_another_cluster(proxy) -> None:
    async with running_leader(proxy, USERS, replace(ORDERS, is_verified=False)) as leader:
        leader.proxysql.promoted("c2", Y)
        assert await gets_no_writes(proxy)
        assert leader.messages == []
        leader.masters.reported([USERS])
        await until(lambda: leader.messages)
        assert (
            f"hostgroup 10 contains {A}, but no cluster configured for that hostgroup does"
            in leader.messages[0]
        )
        assert await gets_no_writes(proxy)


async def test_each_cluster_has_its_own_proxies_and_hostgroups(proxy) -> None:
    with ProxySQLStandIn() as other:
        other.fill(X, Y, first=0)
        other.fill(X, first=5)
        own = {"users": {"ProxySQLAdminAddress": other.address, "ProxySQLHostgroups": ["0/10", "5"]}}
        async with running_leader(proxy, ORDERS, replace(USERS, key=Y), ClusterSettings=own):
            await until(lambda: other.servers(0) == other.servers(5) == {Y: "ONLINE"})
            assert await gets_no_writes(proxy)


async def test_leftovers_of_an_interrupted_change_are_not_loaded_to_runtime(proxy) -> None:
    proxy.fill(X, Y, first=30)
    proxy.sql(f"UPDATE mysql_servers SET hostgroup_id = 30 WHERE port = {Y.port}")
    async with running_leader(
        proxy, ORDERS_ON_B, replace(USERS, is_verified=False), ProxySQLHostgroups=["10", "30/40"]
    ):
        await until(lambda: B in proxy.servers())
        assert (proxy.servers(30), proxy.servers(40)) == ({X: "ONLINE"}, {Y: "ONLINE"})


async def test_the_hostnames_used_in_the_proxy_are_kept(proxy) -> None:
    proxy.change("UPDATE mysql_servers SET hostname = 'localhost'")
    async with running_leader(proxy, ORDERS_ON_B):
        await until(lambda: proxy.servers() == {InstanceKey("localhost", B.port): "ONLINE"})


@pytest.mark.parametrize(
    "table", ["replication_hostgroups VALUES (10, 30)", "galera_hostgroups VALUES (10, 11, 20, 12, 1)"]
)
async def test_hostgroups_that_the_proxy_manages_by_other_rules_are_left_alone(proxy, table: str) -> None:
    proxy.sql(f"INSERT INTO runtime_mysql_{table}")
    async with running_leader(proxy, ORDERS_ON_B) as leader:
        assert await gets_no_writes(proxy)
        (message,) = leader.messages
        assert f"manages hostgroup 10 itself (mysql_{table.split(maxsplit=1)[0]})" in message
        assert leader.proxysql.problems == (message,)


async def test_a_takeover_works_with_the_proxysql_monitor_and_keeps_the_old_master_offline(proxy) -> None:
    proxy.change(
        f"INSERT INTO mysql_servers (hostgroup_id, hostname, port) VALUES (20, '127.0.0.1', {A.port})"
    )
    writable, checked = {A}, []
    proxy.monitor(0.005, lambda key: checked.append(key) or key not in writable)

    async def after_more_checks() -> tuple[dict, dict]:
        checked.clear()
        await until(lambda: checked.count(C) > 2)
        return proxy.servers(), proxy.servers(READERS)

    async with running_leader(proxy, ORDERS) as leader:
        assert await gets_no_writes(proxy)
        async with leader.proxysql.held("c1", A, B, leader.note):
            await after_more_checks()
            writable.clear()
            assert (await after_more_checks())[0] == {A: "OFFLINE_SOFT"}
            writable.add(B)
            await until(lambda: B in proxy.servers())
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
        writable.add(A)  # restarted without read_only
        assert await after_more_checks() == ({B: "ONLINE"}, {A: "OFFLINE_SOFT", B: "ONLINE", C: "ONLINE"})
        writable.remove(A)
        leader.masters.reported([replace(ORDERS_ON_B, readers=frozenset({A, C}))])
        await until(lambda: proxy.servers(READERS)[A] == "ONLINE")
        assert not leader.proxysql.problems


@pytest.mark.parametrize("status", ["OFFLINE_HARD", "SHUNNED"])
async def test_an_administrators_rows_survive_a_move_of_the_writer(proxy, status: str) -> None:
    proxy.fill(X, Y, first=30)
    proxy.sql("INSERT INTO runtime_mysql_replication_hostgroups VALUES (30, 40)")
    proxy.fill(X, first=50)
    proxy.change(f"UPDATE mysql_servers SET status = '{status}' WHERE port = {C.port} OR hostgroup_id >= 40")
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({A, C}))):
        await until(lambda: B in proxy.servers(layer="disk_"))
        await until(lambda: B not in proxy.servers(READERS, layer="disk_"))
    for layer in ("", "disk_"):
        assert proxy.servers(layer=layer) == {B: "ONLINE"}
        assert proxy.servers(READERS, layer=layer) == {A: "ONLINE", C: status}
        assert (proxy.servers(40, layer=layer), proxy.servers(50, layer=layer)) == ({Y: status}, {X: status})


async def test_temporary_shunned_and_draining_states_are_not_saved(proxy) -> None:
    proxy.sql(f"UPDATE runtime_mysql_servers SET status = 'SHUNNED' WHERE port = {C.port}")
    proxy.count_in_use(A, 1)
    async with running_leader(proxy, ORDERS_ON_B) as leader:
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
        assert proxy.servers() == {A: "OFFLINE_HARD", B: "ONLINE"}
        assert proxy.servers(READERS, layer="disk_")[C] == "ONLINE"
        proxy.statements.clear()
        assert await gets_no_writes(proxy)
        assert not leader.proxysql.problems


@pytest.mark.parametrize("was_reader", [False, True])
async def test_the_new_master_is_a_reader_only_if_the_old_one_was(proxy, was_reader: bool) -> None:
    if was_reader:
        proxy.fill(A, first=READERS)
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({C}))):
        await until(lambda: proxy.servers() == {B: "ONLINE"})
        await until(lambda: proxy.servers(READERS).get(B) == ("ONLINE" if was_reader else None))


async def test_sticky_connections_cause_a_warning(proxy) -> None:
    proxy.set_variable(STICKY, 5)
    async with running_leader(proxy, ORDERS) as leader:
        (problem,) = await until(lambda: leader.proxysql.problems)
        assert f"has {STICKY} = 5" in problem


async def test_an_unconfigured_proxysql_cluster_member_syncs_later_and_causes_a_warning(proxy) -> None:
    with ProxySQLStandIn() as other:
        other.fill(A, B, C)
        other.join(proxy, 0.05)
        proxy.join(other, 0.05)
        async with running_leader(proxy, ORDERS_ON_B) as leader:
            (problem,) = await until(lambda: leader.proxysql.problems)
            assert f"is in a ProxySQL Cluster with {other.address}," in problem
            await until(lambda: other.servers() == {B: "ONLINE"})
        async with running_leader(
            proxy, ORDERS_ON_B, ProxySQLAdminAddress=f"{proxy.address},{other.address}"
        ) as leader:
            proxy.statements.clear()
            assert await gets_no_writes(proxy)
            assert not leader.proxysql.problems


async def test_an_observe_only_node_changes_no_proxy(proxy) -> None:
    async with running_leader(proxy, ORDERS_ON_B, ObserveOnly=True) as leader:
        assert "ObserveOnly is set" in (await until(lambda: leader.messages))[0]
        assert await gets_no_writes(proxy)


async def test_a_late_hold_keeps_the_successor_that_the_monitor_has_made_the_writer(
    proxy, monkeypatch
) -> None:
    proxy.sql(f"INSERT INTO runtime_mysql_replication_hostgroups VALUES ({WRITERS}, {READERS})")
    run = proxy.sql

    def promote_during_the_change(statement: str) -> tuple[list[str], list[tuple]]:
        if statement.startswith("REPLACE INTO mysql_servers"):
            monkeypatch.setattr(proxy, "sql", run)
            row = f"{WRITERS}, '{B.hostname}', {B.port}"
            run(f"INSERT INTO runtime_mysql_servers (hostgroup_id, hostname, port) VALUES ({row})")
        return run(statement)

    async with running_leader(proxy, ORDERS) as leader:
        assert await gets_no_writes(proxy)
        monkeypatch.setattr(proxy, "sql", promote_during_the_change)
        with leader.proxysql.kept_from_failed("c1"):
            await until(lambda: proxy.servers()[A] == "OFFLINE_SOFT")
            assert proxy.servers() == {A: "OFFLINE_SOFT", B: "ONLINE"}


def limit_the_readers_of_a_monitored_pair(proxy) -> None:
    proxy.sql(f"INSERT INTO runtime_mysql_replication_hostgroups VALUES ({WRITERS}, {READERS})")
    proxy.change(f"UPDATE mysql_servers SET max_connections = IIF(hostgroup_id = {WRITERS}, 2000, 50)")


async def test_a_successor_that_the_monitor_adds_during_the_change_inherits_the_limits(
    proxy, monkeypatch
) -> None:
    limit_the_readers_of_a_monitored_pair(proxy)
    run = proxy.sql

    def promote_during_the_change(statement: str) -> tuple[list[str], list[tuple]]:
        if statement.startswith("REPLACE INTO mysql_servers"):
            monkeypatch.setattr(proxy, "sql", run)
            proxy.follow_read_only(B, read_only=False)
        return run(statement)

    monkeypatch.setattr(proxy, "sql", promote_during_the_change)
    async with running_leader(proxy, ORDERS_ON_B):
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
        assert proxy.servers(column="max_connections") == {B: 2000}


async def test_a_successor_that_the_monitor_adds_during_a_hold_inherits_the_limits(proxy) -> None:
    limit_the_readers_of_a_monitored_pair(proxy)
    async with running_leader(proxy, ORDERS) as leader:
        assert await gets_no_writes(proxy)
        with leader.proxysql.kept_from_failed("c1"):
            await until(lambda: proxy.servers()[A] == "OFFLINE_SOFT")
            proxy.follow_read_only(B, read_only=False)
            leader.proxysql.promoted("c1", B)
        await until(lambda: proxy.servers(layer="disk_") == {B: "ONLINE"})
        assert proxy.servers(column="max_connections") == {B: 2000}
        assert "[as a reader: max_connections=50]" in proxy.servers(column="comment")[B]


async def test_a_master_keeps_its_limits_when_the_monitor_adds_a_second_writer(proxy) -> None:
    limit_the_readers_of_a_monitored_pair(proxy)
    proxy.follow_read_only(B, read_only=False)
    async with running_leader(proxy, ORDERS):
        await until(lambda: proxy.servers() == {A: "ONLINE"})
        assert proxy.servers(column="max_connections") == {A: 2000}


async def test_changes_by_the_proxysql_monitor_in_other_hostgroups_are_kept(proxy) -> None:
    proxy.fill(X, first=30)
    proxy.sql("INSERT INTO runtime_mysql_replication_hostgroups VALUES (30, 40)")
    proxy.sql(f"UPDATE runtime_mysql_servers SET port = {Y.port} WHERE hostgroup_id = 30")
    async with running_leader(proxy, ORDERS_ON_B):
        await until(lambda: B in proxy.servers())
        assert proxy.servers(30) == {Y: "ONLINE"}


@pytest.mark.parametrize(
    ("action", "held"), [("offline_soft", "OFFLINE_SOFT 7"), ("weight_zero", "ONLINE 0")]
)
async def test_a_recovery_without_a_promotion_restores_the_writer(proxy, action: str, held: str) -> None:
    proxy.change("UPDATE mysql_servers SET weight = 7")
    before = sorted(proxy.sql("SELECT * FROM runtime_mysql_servers")[1])
    async with running_leader(
        proxy, replace(ORDERS, is_verified=False), ProxySQLPreFailoverAction=action
    ) as leader:
        with leader.proxysql.kept_from_failed("c1"):
            await until(lambda: proxy.servers(column="status || ' ' || weight") == {A: held})
        await until(lambda: sorted(proxy.sql("SELECT * FROM runtime_mysql_servers")[1]) == before)


async def test_a_hung_proxy_does_not_block_other_proxies_and_catches_up(proxy) -> None:
    with ProxySQLStandIn() as hung:
        hung.fill(A, B)
        hung.responsive.clear()
        async with running_leader(
            proxy, ORDERS, ProxySQLAdminAddress=f"{hung.address}, {proxy.address}"
        ) as leader:
            assert await gets_no_writes(proxy)
            async with leader.proxysql.held("c1", A, B, leader.note):
                assert proxy.servers() == {A: "OFFLINE_SOFT"}
            assert any(
                message.startswith(f"clients are not held: ProxySQL {hung.address}")
                for message in leader.messages
            )
            await until(lambda: proxy.servers() == {B: "ONLINE"})
            await until(lambda: leader.proxysql.problems)
            hung.responsive.set()
            await until(lambda: hung.servers() == {B: "ONLINE"} and not leader.proxysql.problems)


async def test_draining_times_out_if_a_transaction_does_not_end(proxy) -> None:
    proxy.count_in_use(A, 1)
    async with running_leader(proxy, ORDERS, ProxySQLDrainMilliseconds=100) as leader:
        assert await gets_no_writes(proxy)
        with pytest.raises(ZeroDivisionError):
            async with leader.proxysql.held("c1", A, B, leader.note):
                await until(lambda: proxy.servers() == {A: "OFFLINE_SOFT"})
                raise ZeroDivisionError
        assert f"may still be using {A} after 0.1 s (ProxySQLDrainMilliseconds)" in leader.messages[0]
        await until(lambda: proxy.servers() == {A: "ONLINE"})


async def test_a_refused_login_names_the_settings_but_not_the_password(proxy) -> None:
    async with running_leader(proxy, ORDERS, ProxySQLAdminPassword="s3cret") as leader:
        (message,) = await until(lambda: leader.messages)
        assert "check ProxySQLAdminUser and ProxySQLAdminPassword" in message
        assert "s3cret" not in message


def test_invalid_or_incomplete_proxysql_settings_are_reported() -> None:
    for pair in ("10/10", "a", "10,20"):
        with pytest.raises(ConfigurationError, match="not a valid hostgroup entry"):
            from_mapping({"ProxySQLHostgroups": [pair]})
    assert "no writer hostgroup" in from_mapping({"ProxySQLAdminAddress": "proxy"}).warnings[0]
    assert "no proxy is configured" in from_mapping({"ProxySQLWriterHostgroup": 1}).warnings[0]


@pytest.mark.parametrize(
    ("key", "given", "used"),
    [
        ("ProxySQLAdminPort", 0, 6032),
        ("ProxySQLWriterHostgroup", -1, 0),
        ("ProxySQLPreFailoverAction", "drain", "none"),
    ],
)
def test_an_invalid_value_of_an_orchestrator_fork_setting_is_replaced_with_a_warning(
    key: str, given: object, used: object
) -> None:
    loaded = from_mapping({key: given})
    assert getattr(loaded.settings, key) == used
    assert key in loaded.warnings[0]


async def test_a_readers_settings_survive_its_time_as_the_master(proxy) -> None:
    own = "weight = 100, max_replication_lag = 5, max_connections = 200, comment = 'big'"
    proxy.change(f"UPDATE mysql_servers SET {own} WHERE port = {B.port}")
    before = sorted(proxy.sql("SELECT * FROM mysql_servers")[1])
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({A, C}))):
        await until(lambda: proxy.servers(READERS, layer="disk_") == {A: "ONLINE", C: "ONLINE"})
    async with running_leader(proxy, replace(ORDERS, readers=frozenset({B, C}))):
        await until(lambda: sorted(proxy.sql("SELECT * FROM disk_mysql_servers")[1]) == before)


async def test_a_held_server_that_an_administrator_disabled_stays_disabled(proxy) -> None:
    held = "status = 'OFFLINE_HARD', comment = '[held by orchestray]'"
    proxy.change(f"UPDATE mysql_servers SET {held} WHERE port = {C.port}")
    async with running_leader(proxy, replace(ORDERS_ON_B, readers=frozenset({A, C}))):
        await until(lambda: proxy.servers(READERS, layer="disk_") == {A: "ONLINE", C: "OFFLINE_HARD"})


async def test_a_deposed_master_that_proxysql_moved_to_the_readers_is_set_offline_soft(proxy) -> None:
    read_only = {A: None, B: True, C: True}
    proxy.monitor(0.005, read_only.get)
    await until(lambda: A in proxy.servers(READERS))
    async with running_leader(proxy, replace(ORDERS, is_verified=False, readers=frozenset({B, C}))) as leader:
        read_only[B] = False
        leader.proxysql.promoted("c1", B)
        await until(lambda: proxy.servers(READERS)[A] == "OFFLINE_SOFT")


async def test_the_last_readers_are_taken_offline_only_if_their_data_is_unusable(proxy) -> None:
    async with running_leader(proxy, replace(ORDERS, excluded=frozenset({B, C}))) as leader:
        assert await gets_no_writes(proxy)
        leader.masters.reported([replace(ORDERS, barred=frozenset({B, C}))])
        await until(lambda: proxy.servers(READERS) == {A: "ONLINE", B: "OFFLINE_SOFT", C: "OFFLINE_SOFT"})
        leader.masters.reported([replace(ORDERS, readers=frozenset({B}), excluded=frozenset({C}))])
        await until(lambda: proxy.servers(READERS) == {B: "ONLINE", C: "OFFLINE_SOFT"})


async def test_readers_return_under_a_read_only_master_and_lag_counts_per_hostgroup(proxy) -> None:
    standby = replace(ORDERS, is_verified=False)
    async with running_leader(
        proxy, replace(standby, readers=frozenset({B}), lagging=frozenset({C}))
    ) as leader:
        await until(lambda: proxy.servers(READERS) == {B: "ONLINE", C: "OFFLINE_SOFT"})
        leader.masters.reported([replace(standby, readers=frozenset({X}), lagging=frozenset({B, C}))])
        await until(lambda: proxy.servers(READERS) == {B: "ONLINE", C: "ONLINE"})
