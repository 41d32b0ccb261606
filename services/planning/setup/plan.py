"""Orders the steps of a setup plan, so that the master accepts writes after each of them.

Option files are written before any restart, the master is never restarted, and its commits wait for
acknowledgements only once enough replicas send them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.model.instance import Instance
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS, has_lossless_settings
from services.planning.setup.gtid import gtid_steps
from services.planning.setup.model import Action, ServerSetup, SetupStep, merge_steps

__all__ = ["grant_steps", "plan_setup", "why_no_plan"]


def grant_steps(master: Instance, servers: Sequence[ServerSetup]) -> list[SetupStep]:
    grants = tuple(dict.fromkeys(grant for server in servers for grant in server.grants))
    text = "grant the missing privileges, which then replicate"
    if not master.is_last_check_valid:
        text += " (if this server is a replica, use its master instead)"
    return [SetupStep(Action.SQL, text, (master.key,), grants)] if grants else []


def why_no_plan(servers: Sequence[Instance]) -> str:
    """Return why no safe order of steps is known for these servers, or ""."""
    return next(_obstacles(servers), "")


def _obstacles(servers: Sequence[Instance]) -> Iterator[str]:
    for server in servers:
        if not server.is_last_check_valid:
            yield f"{server.key} cannot be read"
        if not server.replication_running and (server.last_sql_error or server.last_io_error):
            yield f"replication on {server.key} has failed"
        if server.is_replica and not server.replication_running and not server.read_only:
            yield f"{server.key} is writable and does not replicate, as after a promotion"
        if server.is_co_master or server.needs_channel_name:
            yield f"{server.key} is a co-master or has named channels"
        if server.is_mariadb != servers[0].is_mariadb or server.version.startswith(("5.5", "5.6")):
            yield f"{server.key} runs {server.version}"
        if server.external_channels and not server.is_mariadb and server.gtid_mode != "ON":
            yield f"the external source of {server.key} must switch to GTIDs together with it"


def plan_setup(
    master: ServerSetup, replicas: Sequence[ServerSetup], *, is_managed: bool, needs_clone: bool
) -> list[SetupStep]:
    """Return the steps for a cluster that passes `why_no_plan`. ``is_managed``: a policy sets semi-sync."""
    return merge_steps(_Planner(master, replicas, is_managed=is_managed, needs_clone=needs_clone).steps())


class _Planner:
    def __init__(
        self, master: ServerSetup, replicas: Sequence[ServerSetup], *, is_managed: bool, needs_clone: bool
    ) -> None:
        self._master, self._is_managed, self._needs_clone = master, is_managed, needs_clone
        # A replica must log in ROW format before its source does.
        self._replicas = sorted(replicas, key=lambda one: (-one.instance.replication_depth, one.instance.key))
        self._servers = (*self._replicas, master)
        self._to_restart = [replica for replica in self._replicas if self._needs_restart(replica.instance)]
        self._ackers = [replica for replica in self._replicas if self._should_acknowledge(replica.instance)]
        self._sets_semi_sync = bool(self._ackers) and not is_managed
        self._wait_count = max(1, min(master.instance.required_ack_count, len(self._ackers)))

    def _needs_restart(self, replica: Instance) -> bool:
        is_candidate = replica.master_key == self._master.instance.key and not replica.sql_delay_seconds
        return is_candidate and not (replica.log_bin_enabled and replica.log_replica_updates_enabled)

    def _should_acknowledge(self, replica: Instance) -> bool:
        master = self._master.instance
        if replica.master_key != master.key or master.has_innodb_binlog:
            return False
        is_working = has_lossless_settings(master) and (
            master.semi_sync_master_clients >= master.required_ack_count
        )
        if self._is_managed or is_working:  # keep the choice that the policy or the DBA has made
            return replica.semi_sync_replica_enabled
        return not replica.sql_delay_seconds and not replica.has_replication_filters

    def steps(self) -> list[SetupStep]:
        starts = [
            step
            for replica in self._replicas
            if not replica.instance.replication_running
            for step in replica.sql("start replication", [f"START {replica.replica_word}"])
        ]
        online = [*self._plugins(), *self._settings(), *gtid_steps(self._master, self._replicas)]
        semi_sync = list(self._restarts_and_semi_sync())
        if not online and not semi_sync:
            return starts
        return [*starts, *online, *self._syncing(), *self._option_files(), *semi_sync, *self._last_steps()]

    def _plugins(self) -> Iterator[SetupStep]:
        for server in () if self._master.instance.is_mariadb else self._servers:
            source, replica = server.source_names, server.replica_names
            sides = {source.source_enabled: source.source, replica.replica_enabled: replica.replica}
            statements = [
                f"INSTALL PLUGIN rpl_semi_sync_{side} SONAME 'semisync_{side}.so'"
                for variable, side in sides.items()
                if variable not in server.variables
            ]
            can_clone = server.is_mysql_since(8, 0, 17)
            if self._needs_clone and can_clone and "clone_valid_donor_list" not in server.variables:
                statements.append("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
            yield from server.sql("install the plugins", server.unlocked(statements))

    def _channel_settings(self, server: ServerSetup) -> dict[str, str]:
        """Return the settings that can change only while replication is stopped."""
        wanted = {}
        if len({one.instance.binlog_format for one in self._servers}) > 1:
            wanted["binlog_format"] = "ROW"
        if server.variables.get("master_info_repository") == "FILE":
            wanted |= {"master_info_repository": "TABLE", "relay_log_info_repository": "TABLE"}
        return wanted

    def _settings(self) -> Iterator[SetupStep]:
        for server in self._servers:
            statements = server.while_stopped(server.unlocked(server.changes(self._channel_settings(server))))
            yield from server.sql("prepare for a change of roles", statements)
        for replica in self._replicas:
            if not replica.instance.read_only:
                text = "make sure that no application writes here, then refuse writes"
                yield from replica.sql(text, [replica.set_sql(replica.read_only_variable, "ON")])

    def _syncing(self) -> Iterator[SetupStep]:
        for server in self._servers:
            text = "make the logs survive a power loss, at the cost of more disk syncs"
            yield from server.sql(text, server.changes(_sync_settings(server)))

    def _option_files(self) -> Iterator[SetupStep]:
        """List current values too, because they may have been set only with SET GLOBAL."""
        for server in self._servers:
            instance, values = server.instance, dict[str, str]()
            if server is self._master or server in self._to_restart:
                values |= {} if instance.log_bin_enabled else {"log_bin": "binlog"}
                values[f"log_{'replica' if server.is_mysql_since(8, 0, 26) else 'slave'}_updates"] = "ON"
            if not instance.is_mariadb:
                values |= {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}
            if server.is_mysql_since(5, 7) and not server.is_mysql_since(8):
                values["master_info_repository"] = "TABLE"
                values["relay_log_info_repository"] = server.variables["relay_log_info_repository"]
            values |= self._channel_settings(server) | _sync_settings(server)
            if server is not self._master:
                values[server.read_only_variable] = "ON"
                values[server.source_names.source_enabled] = "OFF"  # it would block the SQL thread
            if self._sets_semi_sync and (server is self._master or server in self._ackers):
                values[server.replica_names.replica_enabled] = "ON"
            yield server.options("add these lines at the end of the option file, without a restart", values)

    def _restarts_and_semi_sync(self) -> Iterator[SetupStep]:
        master, is_enabled = self._master, self._master.instance.semi_sync_master_enabled
        for replica in self._ackers:
            if not replica.instance.semi_sync_replica_status:
                yield from _acknowledge(replica)
        is_suspended = (
            is_enabled
            and any(
                replica.instance.semi_sync_replica_enabled or replica in self._ackers
                for replica in self._to_restart
            )
            and len(self._ackers) <= master.instance.required_ack_count
        )
        if is_suspended:
            text = "suspend semi-sync, or commits would wait during the restart; a crash can now lose writes"
            yield from master.sql(text, [f"SET GLOBAL {master.source_names.source_enabled} = OFF"])
        for replica in self._to_restart:
            yield SetupStep(Action.RESTART, "restart the server", (replica.instance.key,))
            if replica in self._ackers and self._is_managed:
                yield from _acknowledge(replica)
            yield from replica.sql("make sure that replication runs", [f"START {replica.replica_word}"])
            yield replica.await_replication()
        is_lossless = has_lossless_settings(master.instance)
        has_too_few = master.instance.required_ack_count > self._wait_count
        if self._ackers and (is_suspended or (self._sets_semi_sync and (has_too_few or not is_lossless))):
            yield from self._enable_on_master()

    def _enable_on_master(self) -> Iterator[SetupStep]:
        master, names = self._master, self._master.source_names
        yield from (replica.await_replication() for replica in self._ackers)
        yield from (one.await_status(one.replica_names.replica_status, "ON") for one in self._ackers)
        wanted = {} if master.instance.is_mariadb else {names.wait_count: str(self._wait_count)}
        wanted |= {names.wait_point: "AFTER_SYNC", names.wait_no_replica: "ON"}
        wanted[names.timeout] = str(LOSSLESS_TIMEOUT_MS)
        statements = [*master.changes(wanted), f"SET GLOBAL {names.source_enabled} = ON"]
        yield from master.sql("make every commit wait for a replica, however long that takes", statements)
        if not self._is_managed:
            text = (
                f"add these lines too; after a restart, set {names.source_enabled} again, or let "
                '"DurabilityPolicy": "lossless" do that'
            )
            yield master.options(text, wanted)

    def _last_steps(self) -> Iterator[SetupStep]:
        if self._is_managed:
            text = "start orchestray, which reopens a restarted master, and only then add this line"
            yield self._master.options(text, {self._master.read_only_variable: "ON"})


def _sync_settings(server: ServerSetup) -> dict[str, str]:
    if server.instance.is_mariadb:
        return {} if server.instance.has_innodb_binlog else {"sync_binlog": "1"}
    return {"sync_binlog": "1", "sync_relay_log": "1"}


def _acknowledge(replica: ServerSetup) -> list[SetupStep]:
    reconnect = [f"{verb} {replica.replica_word} IO_THREAD" for verb in ("STOP", "START")]
    enable = replica.set_sql(replica.replica_names.replica_enabled, "ON")
    return replica.sql("acknowledge the master's commits", [enable, *reconnect])
