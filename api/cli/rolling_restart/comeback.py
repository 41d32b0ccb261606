"""Brings a restarted replica back to the state that it had before."""

from __future__ import annotations

import time
from collections import Counter

from api.cli.client.options import ClientError
from api.cli.rolling_restart.cluster import ClusterApi, Server, State, say
from api.cli.rolling_restart.decisions import has_new_errant, may_hold_commits, next_command, why_unsafe
from services.model.memory_tables import RECONCILE_MEMORY_TABLES
from services.model.server_runs import is_same_run

_ATTEMPTS = 3
_STEADY_SECONDS = 5.0
_SETTINGS = frozenset(
    {
        "set-read-only",
        *(f"{verb}-semi-sync-{side}" for verb in ("enable", "disable") for side in ("master", "replica")),
    }
)


class Comeback:
    """Its methods return what is still missing, or "". They raise ClientError if waiting cannot help."""

    def __init__(self, api: ClusterApi, before: Server, cluster_before: State, *, reconciles: bool) -> None:
        self._api, self._before, self._cluster_before = api, before, cluster_before
        self._reconciles, self._has_reconciled = reconciles, False
        self._attempts = Counter[str]()
        self._target: list[int] | None = None
        self._run_seen = 0, 0.0
        self._reconciled_at: float | None = None

    def restore(self, state: State) -> str:
        """Run the next command that the server needs in order to replicate as before, and to catch up."""
        server = state.server(self._before.name)
        if not server.is_reachable:
            return f"{server.name} is unreachable: {server.error}"
        if why := why_unsafe(self._before, server, reconciles=self._reconciles):
            if has_new_errant(self._before, server) and self._reconcile_upgrade(server):
                return f"{server.name} has errant transactions"
            raise ClientError(why)
        if may_hold_commits(self._before, server) and self._api.await_readers(server):
            raise ClientError(
                f"{server.name} has started writable, and has clients. Disabling semi-sync would confirm "
                "their commits: kill those connections first, then set it read-only, and correct its option "
                "file"
            )
        if command := next_command(
            self._before,
            server,
            is_managed=state.is_managed,
            reconciles=self._reconciles,
            has_reconciled=self._has_reconciled,
        ):
            return self._run(command, server)
        if server.replication == "failed":
            raise ClientError(f"replication on {server.name} has failed: {server.error}")
        if server.replication != "running" or server.is_deposed:
            return f"{server.name} does not replicate{server.error and f': {server.error}'}"
        return self._reconnect_replicas(state) or self._catch_up(server, state)

    def _reconcile_upgrade(self, server: Server) -> bool:
        """Return whether to wait, as the node has proved that a package has only changed a local account."""
        if self._reconciled_at is None and not server.is_mariadb:
            try:
                self._api.change(f"{RECONCILE_MEMORY_TABLES}/{server.path}")
            except ClientError:
                return False
            self._reconciled_at = time.monotonic()
            say(f"  {server.name} has only changed a local account: the master has adopted that GTID")
        return self._reconciled_at is not None and time.monotonic() - self._reconciled_at < _STEADY_SECONDS

    def steadiness(self, state: State) -> str:
        """Check that the server has stayed up for a while."""
        server = state.server(self._before.name)
        if not is_same_run(server.started_at, self._run_seen[0]):
            self._run_seen = server.started_at, time.monotonic()
        is_steady = time.monotonic() - self._run_seen[1] >= _STEADY_SECONDS
        return "" if is_steady else f"{server.name} has only just started"

    def _run(self, command: str, server: Server) -> str:
        path = f"{command}/{server.path}"
        if command == "restart-replica":
            path += "?force=true"
        self._attempts[path] += 1
        if self._attempts[path] > _ATTEMPTS:
            raise ClientError(f"{command} has had no effect on {server.name}")
        try:
            self._api.change(path)
        except ClientError as error:
            if self._attempts[path] == _ATTEMPTS:
                raise ClientError(f"{command} of {server.name} has failed: {error}") from None
            return str(error)
        self._has_reconciled |= command == RECONCILE_MEMORY_TABLES
        advice = ": its option file does not match its role" if command in _SETTINGS else ""
        say(f"  ran {command} on {server.name}{advice}")
        return f"{server.name} needed {command}"

    def _reconnect_replicas(self, state: State) -> str:
        """An intermediate master's replicas would otherwise retry only after a minute."""
        for peer in state.servers.values():
            if peer.source == self._before.name and peer.replication == "connecting":
                if not self._attempts[f"restart-replica/{peer.path}?force=true"]:
                    return self._run("restart-replica", peer)
                return f"{peer.name} does not replicate: {peer.error}"
        return ""

    def _catch_up(self, server: Server, state: State) -> str:
        """Compare positions too, because a replica that has just connected shows no lag."""
        self._target = self._target or state.server(server.source).position
        has_reached = server.is_current or server.applied >= self._target
        if has_reached and 2 * (server.lag_seconds or 0) <= state.max_lag_seconds:
            return ""
        behind = f": it is {server.lag_seconds} s behind" if server.lag_seconds else ""
        return f"{server.name} has not caught up{behind}"

    def protection(self, state: State) -> str:
        """Check that the server acknowledges again. A policy may have chosen another replica instead."""
        before, earlier, server = self._before, self._cluster_before, state.server(self._before.name)
        is_replaced = state.is_managed and state.acknowledging_count >= earlier.acknowledging_count
        should = before.acknowledges and not is_replaced
        if before.is_deposed and state.is_managed:
            should = state.master.is_semi_sync_source and state.acknowledging_count < 2
        if should and not server.acknowledges:
            return f"{server.name} does not acknowledge commits"
        if earlier.master.is_semi_sync_source and not state.master.is_semi_sync_source:
            return f"the master {state.master.name} commits without semi-sync"
        return ""

    def service(self, state: State) -> str:
        """Check what returns only after the downtime, so that the next restart leaves readers a server."""
        if self._before.serves_reads and not state.server(self._before.name).serves_reads:
            return f"{self._before.name} does not serve reads"
        return self.protection(state)
