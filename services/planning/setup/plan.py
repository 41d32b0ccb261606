"""Orders the steps of a setup plan, so that the master accepts writes after each of them.

Option files are written before any restart, the master is never restarted, and its commits wait for
acknowledgements only once enough replicas send them. Afterwards every server starts read-only, and a
successor has the replicas that its commits wait for.

A new ``DurabilityPolicy`` is added after the restarts, so that a running node does not interfere with them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from services.model.advice import Command
from services.model.instance import Instance
from services.model.receiver_restarts import lacks_stored_login, unstored_login_advice
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS, has_lossless_settings
from services.planning.setup import costs
from services.planning.setup.boot import boot_risks, truncates_by_semi_sync
from services.planning.setup.configuration import (
    can_acknowledge,
    configuration_steps,
    credentials_steps,
    has_no_spare,
    missing_keys,
    rebuild_script_steps,
)
from services.planning.setup.gtid import gtid_steps
from services.planning.setup.model import Action, Need, ServerSetup, SetupGoal, SetupStep, merge_steps
from services.planning.setup.precautions import precaution_steps
from services.planning.setup.statements import Sql


def grant_steps(master: Instance, servers: Sequence[ServerSetup]) -> list[SetupStep]:
    granted = dict.fromkeys(grant.removeprefix("GRANT ") for server in servers for grant in server.grants)
    text = "grant the missing privileges, which then replicate"
    if not master.is_last_check_valid:
        text += " (if this server is a replica, use its master instead)"
    return [SetupStep(Action.SQL, text, (master.key,), tuple(map(Sql.GRANT, granted)))] if granted else []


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


def plan_setup(master: ServerSetup, replicas: Sequence[ServerSetup], goal: SetupGoal) -> list[SetupStep]:
    """Return the steps for a cluster that passes `why_no_plan`."""
    return merge_steps(_Planner(master, replicas, goal).steps())


def why_policy_would_block(master: ServerSetup, replicas: Sequence[ServerSetup], goal: SetupGoal) -> str:
    """Warn about a policy that is not applied yet, which a rehearsal therefore cannot judge. Or return ""."""
    is_pending = goal.is_managed and not has_lossless_settings(master.instance)
    instances = [replica.instance for replica in replicas]
    if not is_pending or goal.may_continue or not has_no_spare(master.instance, instances):
        return ""
    return (
        f"only one replica can acknowledge the commits of {master.instance.key}: once the DurabilityPolicy "
        "is applied, the loss of either server can leave commits hanging"
    )


class _Planner:
    def __init__(self, master: ServerSetup, replicas: Sequence[ServerSetup], goal: SetupGoal) -> None:
        self._master, self._goal = master, goal
        instances = [replica.instance for replica in replicas]
        self._keys = missing_keys(master.instance, instances, goal)
        self._adds_policy = "DurabilityPolicy" in self._keys
        self._is_managed = goal.is_managed or self._adds_policy
        self._lacks_spare = not self._is_managed and has_no_spare(master.instance, instances)
        self._keeps_semi_sync = self._is_managed or self._lacks_spare
        # A replica must log in ROW format before its source does.
        self._replicas = sorted(replicas, key=lambda one: (-one.instance.replication_depth, one.instance.key))
        self._servers = (*self._replicas, master)
        self._to_restart = [replica for replica in self._replicas if self._needs_restart(replica.instance)]
        self._ackers = [replica for replica in self._replicas if self._should_acknowledge(replica.instance)]
        self._sets_semi_sync = bool(self._ackers) and not self._keeps_semi_sync
        self._risks = boot_risks(master, replicas, goal)
        # A successor has one replica fewer. Without a timeout, it would wait forever for that one.
        usable = len(self._ackers) - (0 if has_lossless_settings(master.instance) else 1)
        self._wait_count = max(1, min(master.instance.required_ack_count, usable))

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
        if self._keeps_semi_sync or is_working:  # keep the choice that the policy or the DBA has made
            return replica.semi_sync_replica_enabled
        return can_acknowledge(replica, master)

    def steps(self) -> list[SetupStep]:
        starts = [
            step
            for replica in self._replicas
            if not replica.instance.replication_running
            for step in replica.sql("start replication", [Sql.START(replica.replica_word)])
        ]
        online = [*self._plugins(), *self._settings(), *gtid_steps(self._master, self._replicas)]
        semi_sync = list(self._restarts_and_semi_sync())
        first, last = list(self._first_keys()), list(self._other_keys())
        has_leftovers = any(map(self._enabled_at_boot, self._servers))
        # They precede semi-sync, which would make commits wait while a replica is stopped.
        precautions = precaution_steps(self._master, self._replicas)
        if not (self._adds_policy or online or semi_sync or self._risks or has_leftovers):
            return [*starts, *first, *precautions, *last, *self._spare_advice()]
        lasting = [*self._lasting_settings(), *self._option_files(), *self._removals(self._replicas)]
        ending = [*self._last_steps(), *self._spare_advice()]
        return [*starts, *first, *online, *lasting, *precautions, *semi_sync, *last, *ending]

    def _first_keys(self) -> Iterator[SetupStep]:
        """Come first, because a policy that is already set starts to block once the plugins are there."""
        if self._goal.is_managed and (value := self._keys.get("OnLastReplicaLost")):
            text = "only one replica can acknowledge, so let the master commit without it when it must"
            steps = configuration_steps({"OnLastReplicaLost": value}, text)
            yield from (replace(step, need=Need.RELOAD) for step in steps)

    def _other_keys(self) -> Iterator[SetupStep]:
        yield from credentials_steps(self._master, self._replicas, self._goal, self._keys)
        yield from rebuild_script_steps(self._keys, self._servers)
        earlier = {"ReplicationUser", *(["OnLastReplicaLost"] if self._goal.is_managed else [])}
        keys = {name: value for name, value in self._keys.items() if name not in earlier}
        text, prices = "complete the recommended setup", []
        if self._adds_policy:
            text = "let orchestray manage semi-sync and restarts"
            if not has_lossless_settings(self._master.instance):
                may_continue = self._goal.may_continue or "OnLastReplicaLost" in keys
                prices.append(costs.ROUND_TRIP if may_continue else costs.SEMI_SYNC)
        if keys.get("RejoinPolicy") == "rebuild":
            prices.append(costs.REBUILD)
        yield from configuration_steps(keys, text, *prices)

    def _spare_advice(self) -> Iterator[SetupStep]:
        if self._lacks_spare:
            text = (
                "semi-sync by hand needs two replicas that can acknowledge, or a successor's commits hang: "
                'add a replica, or set a DurabilityPolicy with "OnLastReplicaLost": "continue"; then run '
                "this check again"
            )
            yield SetupStep(Action.MANUAL, text, need=Need.PERSON_LATER)

    def _plugins(self) -> Iterator[SetupStep]:
        rebuilds = self._keys.get("RejoinPolicy", self._goal.rejoin_policy) == "rebuild"
        needs_clone = rebuilds and not self._goal.has_rebuild_processes
        for server in () if self._master.instance.is_mariadb else self._servers:
            source, replica = server.source_names, server.replica_names
            sides = {source.source_enabled: source.source, replica.replica_enabled: replica.replica}
            statements = [
                Sql.INSTALL_PLUGIN(f"rpl_semi_sync_{side}", f"semisync_{side}")
                for variable, side in sides.items()
                if variable not in server.variables
            ]
            can_clone = server.is_mysql_since(8, 0, 17)
            if needs_clone and can_clone and "clone_valid_donor_list" not in server.variables:
                statements.append(Sql.INSTALL_PLUGIN("clone", "mysql_clone"))
            yield from server.sql("install the plugins", server.unlocked(statements), costs.PLUGINS)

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
            wanted = self._channel_settings(server)
            statements = server.while_stopped(server.unlocked(server.changes(wanted)))
            yield from server.sql("prepare for a change of roles", statements, _cost_of(server, wanted))
        for replica in self._replicas:
            if not replica.instance.read_only:
                text = "make sure that no application writes here, then refuse writes"
                statement = replica.set_sql(replica.read_only_variable, "ON")
                yield from replica.sql(text, [statement], costs.READ_ONLY, Need.NO_REPLICA_WRITES)

    def _binlog_settings(self, server: ServerSetup) -> dict[str, str]:
        """Return the settings that every plan includes, but that alone are no reason for one."""
        wanted = {} if server.instance.has_innodb_binlog else {"sync_binlog": "1"}
        if self._is_managed and server.instance.is_mariadb:
            wanted |= {} if "binlog_format" in self._channel_settings(server) else {"binlog_format": "ROW"}
            if not any(replica.instance.gtid_errant for replica in self._replicas):  # it could stop them
                wanted["gtid_strict_mode"] = "ON"
        return wanted

    def _lasting_settings(self) -> Iterator[SetupStep]:
        for server in self._servers:
            wanted = self._binlog_settings(server)
            text = "make the binary log reliable, also after a power loss"
            yield from server.sql(text, server.changes(wanted), _cost_of(server, wanted))

    def _option_files(self) -> Iterator[SetupStep]:
        """List current values too, because they may have been set only with SET GLOBAL."""
        for server in self._servers:
            instance, values = server.instance, dict[str, str]()
            logs_updates = instance.log_bin_enabled and instance.log_replica_updates_enabled
            if server is self._master or server in self._to_restart or logs_updates:
                values |= {} if instance.log_bin_enabled else {"log_bin": "binlog"}
                values[f"log_{'replica' if server.is_mysql_since(8, 0, 26) else 'slave'}_updates"] = "ON"
            if not instance.is_mariadb:
                values |= {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}
            if server.is_mysql_since(5, 7) and not server.is_mysql_since(8):
                values["master_info_repository"] = "TABLE"
                values["relay_log_info_repository"] = server.variables["relay_log_info_repository"]
            values |= self._channel_settings(server) | self._binlog_settings(server)
            is_new = server is self._master and not instance.log_replica_updates_enabled
            prices = [costs.MASTER_LOGS_UPDATES] if is_new else []
            if self._is_managed and instance.is_mariadb:
                values["event_scheduler"] = "OFF"  # events can write despite read_only
                prices += [costs.EVENTS] if server is self._master and instance.event_scheduler else []
            if server is not self._master:
                values[server.read_only_variable] = "ON"
            values |= {} if self._is_managed else self._semi_sync_options(server)
            text = "add these lines at the end of the option file, without a restart"
            yield from server.options(text, values, "; ".join(prices))

    def _semi_sync_options(self, server: ServerSetup) -> dict[str, str]:
        name, values = server.replica_names.replica_enabled, dict[str, str]()
        if server is not self._master:
            values[server.source_names.source_enabled] = "OFF"  # it would block the SQL thread
        if self._sets_semi_sync and (server is self._master or server in self._ackers):
            values |= {name: "ON", **self._lossless_settings(server)}
        if server.instance.is_mariadb and server is self._master:
            values[name] = "OFF"  # or a master can truncate its binary log after a crash (MDEV-33465)
        return values

    def _enabled_at_boot(self, server: ServerSetup) -> list[str]:
        """Return the semi-sync variables that are known to start as ON, although a policy is to set them."""
        names = server.semi_sync_switches if self._is_managed else []
        return [name for name in names if server.boot_value(name) == "ON"]

    def _removals(self, servers: Sequence[ServerSetup]) -> Iterator[SetupStep]:
        """Under a policy, an option that depends on the role is wrong after the next change of master."""
        for server in servers if self._is_managed else ():
            names = server.semi_sync_switches
            if server.instance.is_mariadb:
                names += ["init_rpl_role"] if server.has_replica_role else []
            elif server.instance.relay_log_recovery:
                names.append("relay_log_recovery")
            yield from server.without_options(names)
        for server in servers:
            yield from self._confirmation(server)

    def _lossless_settings(self, server: ServerSetup) -> dict[str, str]:
        names = server.source_names
        wanted = {} if server.instance.is_mariadb else {names.wait_count: str(self._wait_count)}
        wanted |= {names.wait_point: "AFTER_SYNC", names.wait_no_replica: "ON"}
        return wanted | {names.timeout: str(LOSSLESS_TIMEOUT_MS)}

    def _restarts_and_semi_sync(self) -> Iterator[SetupStep]:
        for replica in self._ackers:
            if not replica.instance.semi_sync_replica_status:
                yield from _acknowledge(replica)
        is_delicate = self._to_restart and self._master.instance.semi_sync_master_enabled
        yield from (replace(step, need=Need.RESTARTS) if is_delicate else step for step in self._restarts())

    def _restarts(self) -> Iterator[SetupStep]:
        master, is_enabled = self._master, self._master.instance.semi_sync_master_enabled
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
            yield from master.sql(text, [Sql.SET("GLOBAL", master.source_names.source_enabled, "OFF")])
        for replica in self._to_restart:
            yield SetupStep(Action.RESTART, "restart the server", (replica.instance.key,), cost=costs.RESTART)
            if replica in self._ackers and self._keeps_semi_sync:
                yield from _acknowledge(replica)
            yield from replica.sql("make sure that replication runs", [Sql.START(replica.replica_word)])
            yield replica.await_replication()
        is_lossless = has_lossless_settings(master.instance)
        has_too_few = master.instance.required_ack_count > self._wait_count
        if self._ackers and (is_suspended or (self._sets_semi_sync and (has_too_few or not is_lossless))):
            yield from self._enable_on_master()

    def _enable_on_master(self) -> Iterator[SetupStep]:
        master, names = self._master, self._master.source_names
        yield from (replica.await_replication() for replica in self._ackers)
        yield from (one.await_status(one.replica_names.replica_status, "ON") for one in self._ackers)
        enable = Sql.SET("GLOBAL", names.source_enabled, "ON")
        if self._keeps_semi_sync and not has_lossless_settings(master.instance):  # a policy does the rest
            yield from master.sql("resume semi-sync", [enable], costs.ROUND_TRIP)
            return
        statements = [*master.changes(self._lossless_settings(master)), enable]
        cost = costs.SEMI_SYNC
        if self._wait_count < master.instance.required_ack_count:
            cost += f"; {costs.LOWER_WAIT_COUNT}"
        yield from master.sql(
            "make every commit wait for a replica, however long that takes", statements, cost
        )

    def _last_steps(self) -> Iterator[SetupStep]:
        """Make the master start read-only, so that it takes no writes if it has been replaced meanwhile."""
        master, names = self._master, self._master.source_names
        values = {master.read_only_variable: "ON"}
        if self._is_managed:
            text = "start orchestray, which makes a restarted master writable, and only then add this line"
        else:
            text = "add this too, so that the server takes no writes if it restarts after a failover"
            values |= {names.source_enabled: "ON"} if self._sets_semi_sync else {}
        yield from master.options(text, values, costs.BOOTS_READ_ONLY)
        yield from self._removals([master])  # until it starts read-only, semi-sync at boot protects it
        if not self._is_managed and (duties := "; and ".join(self._duties())):
            yield SetupStep(Action.MANUAL, f"from now on, {duties}", need=Need.PERSON_LATER)

    def _duties(self) -> Iterator[str]:
        """Describe what a DBA has to do from now on, and a policy would do instead."""
        master = self._master
        is_reopened = self._goal.reopens_master and not master.instance.external_channels
        if not is_reopened and not master.instance.read_only:
            yield f"after each restart of the master, run {Command('set-writeable', options='-i MASTER')}"
        if self._sets_semi_sync:
            names = master.source_names.source_enabled
            if master.instance.is_mariadb:
                names += f" and {master.replica_names.replica_enabled}"
            yield (
                f"after each failover or takeover, swap the values of {names} between the option files of "
                "the old and the new master"
            )

    def _confirmation(self, server: ServerSetup) -> list[SetupStep]:
        """Without this, the next check would judge the server by the option file that it started with."""
        names = [name for name in server.semi_sync_switches if self._is_managed and _started_on(server, name)]
        if server is self._master:
            names += [server.read_only_variable] if server.boots_writable else []
            names += [server.replica_names.replica_enabled] if truncates_by_semi_sync(server) else []
        text = "tell the next check that the option file has changed; no value changes"
        return server.sql(
            text, [server.confirm_sql(name) for name in dict.fromkeys(names)], need=Need.OPTION_FILE
        )


def _started_on(server: ServerSetup, name: str) -> bool:
    """Return whether the next check would take ON for the boot value, as it can even after RESET PERSIST."""
    return (name in server.unchanged or name in server.persisted) and server.variables[name] == "ON"


def _cost_of(server: ServerSetup, wanted: Mapping[str, str]) -> str:
    changed = (name for name, value in wanted.items() if server.variables.get(name) != value)
    return "; ".join(costs.OF_VARIABLE[name] for name in changed if name in costs.OF_VARIABLE)


def _acknowledge(replica: ServerSetup) -> list[SetupStep]:
    reconnect = [Sql.STOP_RECEIVER(replica.replica_word), Sql.START_RECEIVER(replica.replica_word)]
    enable = Sql.SET("GLOBAL", replica.replica_names.replica_enabled, "ON")
    steps = replica.sql("acknowledge the master's commits", [enable, *reconnect], costs.ACKNOWLEDGING)
    if lacks_stored_login(replica.instance, None):  # the restart would stop replication
        return [SetupStep(Action.MANUAL, str(unstored_login_advice(replica.instance).fix)), *steps]
    return steps
