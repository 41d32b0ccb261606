"""The steps of a rolling restart."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from api.cli.client.options import ClientError
from api.cli.client.printers import key_text
from api.cli.rolling_restart.cluster import ClusterApi, Server, State, say
from api.cli.rolling_restart.comeback import Comeback
from api.cli.rolling_restart.command import RestartCommand
from api.cli.rolling_restart.decisions import why_not_begin
from api.cli.rolling_restart.watch import MasterFailedError, Watch
from services.host.times import add_seconds
from services.model.advice import Command
from services.model.plurals import pluralize
from services.model.server_runs import is_same_run

_SETTLE_SECONDS = 10.0
"""How long a failed check is repeated, as a replica may be reconnecting. A policy acts within this time."""
_PROXY_SECONDS = 5.0
"""HAProxy's default health check takes a restarted server back after two checks, two seconds apart."""
_FAILOVER_SECONDS = 10.0
_POLICY_SECONDS = 120.0
"""The policy must first write to the store, which can be slow on a busy host."""


class RollingRestart:
    """Call `prepare`, and then `run`. Both raise ClientError."""

    def __init__(
        self,
        api: ClusterApi,
        command: RestartCommand,
        *,
        timeout: float,
        switches_back: bool,
        empties_tables: bool,
    ) -> None:
        self._api, self._command, self._timeout, self._switches_back = api, command, timeout, switches_back
        self._first = api.read(checks_start=True)
        self._empties_tables = empties_tables
        self._reconciles = bool(self._first.memory_effect)
        self._watch = Watch(api, self._first.master, timeout)
        self.name = self._first.alias
        self.since = api.since or add_seconds(self._first.now, 1)
        self._has_master_failed = False
        self._old_master_clients = 0
        self._takeover_seconds = 0.0

    def prepare(self) -> None:
        """Refuse a job that could not be completed, or else print its plan."""
        state, master = self._first, self._first.master
        if self._api.since > state.now:
            raise ClientError(f"--since is in the future: it is now {state.now}")
        if reason := why_not_begin(
            state, switches_back=self._switches_back, empties_tables=self._empties_tables
        ):
            raise ClientError(reason)
        self._command.check(list(state.servers.values()))
        if self._switches_back:
            state.server(state.former_master)
        lines = list(self._plan_lines(state))
        say(f"Rolling restart of {self.name}, whose master is {master.name}:")
        for line in (*lines, *(f"note: {note}" for note in state.notes)):
            say(f"  {line}")

    def _plan_lines(self, state: State) -> Iterator[str]:
        for server in state.servers.values():
            if server.action == "keep":
                continue
            if server.action != "restart":
                yield f"skip {server.name}: {server.note or f'it has started since {self.since}'}"
                continue
            if server is state.master:
                try:
                    successor = key_text(self._api.plan_takeover(server)["SuccessorKey"])
                except ClientError as error:
                    raise ClientError(f"the takeover would be refused: {error}") from None
                yield f"take over, to the best replica (now {successor})"
            yield f"restart {server.name}: {self._command.text_for(server)}"
            yield from [f"  {server.note}"] if server.note else ()
        if self._switches_back:
            yield f"take over, back to {state.former_master}"

    def run(self) -> None:
        self._api.since = self.since
        say(f"If this is interrupted, run it again with --since {self.since}")
        try:
            self._run_steps()
        except MasterFailedError:
            self._has_master_failed = True
            raise
        skipped = [server.name for server in self._first.servers.values() if server.action == "skip"]
        left = f"; not restarted, because delayed: {', '.join(skipped)}" if skipped else ""
        if self._reconciles:
            say(
                "note: each server lacks the MEMORY rows from before its restart; if rows are ever updated "
                "or deleted, run TRUNCATE TABLE on the master now"
            )
        say(f"The longest pause of writes that the job saw: {self._longest_pause()}")
        say(f"Done: the master is {self._watch.master.name}{left}")

    def _longest_pause(self) -> str:
        if (waited := self._watch.longest_wait_seconds) > self._takeover_seconds:
            return f"{waited} s, in which commits waited"
        return f"{self._takeover_seconds:.2f} s, for a takeover" if self._takeover_seconds else "none"

    def _run_steps(self) -> None:
        first = self._first
        for server in first.servers.values():
            if server.action == "done" and server is not first.master:
                self._finish_earlier_restart(server)
        for server in (server for server in first.servers.values() if server.action == "restart"):
            if server is first.master:
                self._take_over(None)
            self._restart(server.name)
        if self._switches_back and self._watch.master.name != first.former_master:
            self._take_over(first.former_master)

    def _finish_earlier_restart(self, server: Server) -> None:
        """Repair what an interrupted job has left. Of its earlier state, only its role is known."""
        state = self._first
        has_replicas = any(peer.source == server.name for peer in state.servers.values())
        wanted = replace(server, is_semi_sync_source=server.is_semi_sync_source and has_replicas)
        if wanted != server or server.is_deposed or self._reconciles:
            self._watch.until(Comeback(self._api, wanted, state, reconciles=self._reconciles).restore)
        is_expected = state.master.is_semi_sync_source and server.source == state.master.name
        if is_expected and not state.is_managed and not server.is_semi_sync_replica:
            command = Command("enable-semi-sync-replica", options=f"-i {server.name}").line
            say(f"note: {server.name} does not acknowledge commits; if it did before, run `{command}`")

    def _restart(self, name: str) -> None:
        watch = self._watch
        cluster_before = watch.until(lambda state: self._why_not_now(state, name), seconds=_SETTLE_SECONDS)
        before = cluster_before.server(name)
        comeback = Comeback(self._api, before, cluster_before, reconciles=self._reconciles)
        say(f"{name}: draining its readers")
        with watch.downtime(before):
            watch.until(lambda state: self._why_not_held(state, name), seconds=_SETTLE_SECONDS)
            self._await_readers(before)
            with watch.stopping():
                is_last = self._await_policy(name)
                state = watch.until(
                    lambda state: self._why_not_held(state, name) or self._why_not_now(state, name),
                    seconds=_SETTLE_SECONDS,
                )
                before_command = state.server(name)
                say(f"{name}: {self._command.text_for(before)}")
                self._command.run(before, self._timeout, watch.glance)
                watch.until(lambda state: _why_not_restarted(state.server(name), before_command))
                routed_at = time.monotonic() + _PROXY_SECONDS
                # A package or a socket unit can restart it again, which would block commits that wait for it.
                watch.until(
                    lambda state: comeback.restore(state) or (comeback.steadiness(state) if is_last else "")
                )
            grace_ends_at = time.monotonic() + _PROXY_SECONDS
            watch.until(lambda state: comeback.protection(state) if time.monotonic() < grace_ends_at else "")
        state = watch.until(lambda state: self._why_still_held(state, name) or comeback.service(state))
        acknowledges = ", and acknowledges" if state.server(name).acknowledges else ""
        say(f"{name}: replicates, and has caught up{acknowledges}")
        if before.serves_reads:
            time.sleep(max(0.0, routed_at - time.monotonic()))

    def _await_policy(self, name: str) -> bool:
        """Wait until commits no longer depend on the server, and return whether they now depend on none."""
        why = f"commits still depend on {name}, so it was not restarted: see `orchestray show`"
        state = self._watch.until(
            lambda state: why if state.server(name).would_pause_writes else "", seconds=_POLICY_SECONDS
        )
        return state.is_managed and not state.master.is_semi_sync_source

    def _await_readers(self, server: Server) -> None:
        count = 0
        with suppress(ClientError):  # the next check waits for a node
            count = self._api.await_readers(server)
        # Clients whose connections were idle or were closed would reconnect to the restarted server.
        known, fix = max(count, self._old_master_clients), self._first.writable_start
        if known and fix and server.name == self._first.master.name:
            clients = pluralize(known, "client connection")
            use = f"is still used by {clients}" if count else f"had {clients} after the takeover"
            raise ClientError(f"{server.name} would start writable, and {use}: {fix}")
        if count:
            say(f"  warning: it is still used by {pluralize(count, 'client connection')}")

    def _why_not_held(self, state: State, name: str) -> str:
        server = state.server(name)
        return (
            ""
            if server.downtime_reason == self._watch.reason
            else server.obstacle or f"{name} is not downtimed"
        )

    def _why_still_held(self, state: State, name: str) -> str:
        with suppress(ClientError):
            self._watch.end_downtime(state, name)
        return (
            f"{name} is still downtimed" if state.server(name).downtime_reason == self._watch.reason else ""
        )

    def _why_not_now(self, state: State, name: str) -> str:
        """Return why this server may not go down now."""
        if name == state.master.name:
            raise ClientError(f"{name} is the master")
        return self._first_obstacle(state) or state.server(name).refusal

    def _first_obstacle(self, state: State) -> str:
        others = (server for server in state.servers.values() if server.downtime_reason != self._watch.reason)
        return state.refusal or next((server.obstacle for server in others if server.obstacle), "")

    def _take_over(self, successor: str | None) -> None:
        state = self._watch.until(self._first_obstacle, seconds=_SETTLE_SECONDS)
        old = state.master
        new, warning, self._old_master_clients, paused = self._api.take_over(
            old, state.server(successor) if successor else None
        )
        self._takeover_seconds = max(self._takeover_seconds, paused)
        say(f"{new} has replaced the master {old.name}")
        if warning:
            say(f"  warning: {warning}")
        self._watch.master = state.server(new)
        deadline = time.monotonic() + _SETTLE_SECONDS
        while time.monotonic() < deadline:  # a node that does not lead learns of it a moment later
            with suppress(ClientError):
                self._watch.look()
                return
            time.sleep(0.5)

    def standing(self) -> Iterator[str]:
        """Describe the cluster after a stop. If the master has failed, wait a moment for its successor."""
        deadline = time.monotonic() + (_FAILOVER_SECONDS if self._has_master_failed else 0)
        try:
            while (state := self._api.read()).master.is_down and time.monotonic() < deadline:
                time.sleep(0.5)
        except (ClientError, KeyboardInterrupt) as error:
            yield f"the cluster cannot be read: {str(error) or 'interrupted'}"
            return
        for server in state.servers.values():
            role = "master" if server is state.master else "old master" if server.is_deposed else "replica"
            progress = {"restart": "not restarted", "skip": "skipped", "done": "restarted"}.get(
                server.action, "kept"
            )
            yield "; ".join(filter(None, (f"{server.name}: {role}, {progress}", server.obstacle)))


def _why_not_restarted(server: Server, before: Server) -> str:
    if not server.is_reachable:
        return f"{server.name} has not returned: {server.error}"
    if is_same_run(server.started_at, before.started_at):
        return f"{server.name} has not restarted, although the command succeeded"
    return ""
