"""Waits for conditions on the cluster, while it renews the job's downtime and watches the master."""

from __future__ import annotations

import math
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlencode

from api.cli.client.options import ClientError
from api.cli.rolling_restart.cluster import STOPPING, ClusterApi, Server, State, say
from services.model.downtime_kinds import LOST_IN_RECOVERY, DowntimeKind
from services.model.server_runs import is_same_run

_DOWNTIME_SECONDS = 60
_RENEWAL_SECONDS = 20.0
_POLL_SECONDS = 0.5
_REPORT_SECONDS = 15.0


class MasterFailedError(ClientError):
    """The master is down, has restarted, or was replaced by anything but this job."""


class Watch:
    def __init__(self, api: ClusterApi, master: Server, timeout: float) -> None:
        self.master, self._api, self._timeout = master, api, timeout
        self.reason = f"rolling-restart {secrets.token_hex(3)}"
        """The reason of this job's downtimes, which tells them from those of a second job."""
        self.longest_wait_seconds = 0
        """The longest that the master's commits were seen to wait."""
        self._held: Server | None = None
        self._renewed_at = -math.inf
        self._stage = DowntimeKind.RESTART

    def look(self) -> State:
        """Read the cluster, and renew the downtime if that is due. Raises MasterFailedError."""
        state, expected = self._api.read(), self.master
        if state.master.name != expected.name:
            raise MasterFailedError(f"{state.master.name} has replaced the master {expected.name}")
        if state.master.is_down or not is_same_run(state.master.started_at, expected.started_at):
            what = "is down" if state.master.is_down else "has restarted"
            raise MasterFailedError(f"the master {expected.name} {what}")
        self.longest_wait_seconds = max(self.longest_wait_seconds, state.master.commit_wait_seconds)
        held = state.servers.get(self._held.name) if self._held is not None else None
        # The node ends an old master's downtime just after the takeover, which can also end this job's.
        is_missing = held is not None and held.downtime_reason != self.reason
        is_due = is_missing or time.monotonic() - self._renewed_at > _RENEWAL_SECONDS
        if held is not None and is_due and self._may_downtime(held):
            reason = self.reason + (STOPPING if self._stage is DowntimeKind.STOP else "")
            query = {"owner": self._api.owner, "reason": reason, "duration": f"{_DOWNTIME_SECONDS}s"}
            self._api.change(f"begin-downtime/{held.path}?{urlencode(query)}&stage={self._stage}")
            self._renewed_at = time.monotonic()
        return state

    def _may_downtime(self, server: Server) -> bool:
        """Leave anyone else's downtime alone, except the one that an old master gets when it is deposed."""
        is_lost = server.is_deposed and server.downtime_reason == LOST_IN_RECOVERY
        return is_lost or server.downtime_reason in ("", self.reason)

    def glance(self) -> None:
        """Keep the downtime while the command runs. Nothing interrupts that, as it may be an upgrade."""
        with suppress(ClientError):
            self.look()

    def until(self, missing: Callable[[State], str], *, seconds: float = math.inf) -> State:
        """Wait until ``missing`` returns "". It says what is awaited, or raises ClientError to give up."""
        seconds, reported_at = min(seconds, self._timeout), time.monotonic()
        deadline = reported_at + seconds
        while True:
            try:
                state = self.look()
            except MasterFailedError:
                raise
            except ClientError as error:  # a change of leader
                why = str(error)
            else:
                if not (why := missing(state)):
                    return state
            if time.monotonic() > deadline:
                raise ClientError(f"after {seconds:g} s, {why}")
            if time.monotonic() - reported_at > _REPORT_SECONDS:
                reported_at = time.monotonic()
                say(f"  waiting: {why}")
            time.sleep(_POLL_SECONDS)

    @contextmanager
    def downtime(self, server: Server) -> Iterator[None]:
        """Keep the server downtimed from the next look on. It ends also on failure, so that alerts fire."""
        self._held, self._renewed_at = server, -math.inf
        try:
            yield
        finally:
            self._held = None
            with suppress(ClientError):  # it expires
                self.end_downtime(self._api.read(), server.name)

    @contextmanager
    def stopping(self) -> Iterator[None]:
        """Announce in the downtime, from the next look on, that the policy cannot count on the server."""
        self._stage, self._renewed_at = DowntimeKind.STOP, -math.inf
        try:
            yield
        finally:
            self._stage, self._renewed_at = DowntimeKind.RESTART, -math.inf

    def end_downtime(self, state: State, name: str) -> None:
        if (server := state.servers.get(name)) is not None and server.downtime_reason == self.reason:
            self._api.change(f"end-downtime/{server.path}")
