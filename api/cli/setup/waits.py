"""Waits where the plan waits, for a bounded time."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from api.cli.setup.administrator import Administrator
from api.cli.setup.terminal import say
from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.dialect import dialect_for
from services.planning.setup.model import SetupError
from services.planning.setup.refusals import WAIT_SECONDS

_QUIET_SECONDS = 5.0
_PAUSE_SECONDS = 0.2


class WaitExpiredError(SetupError):
    """The server may only be slow."""


class Waits:
    def __init__(
        self, admin: Administrator, servers: Sequence[Instance], seconds: float = WAIT_SECONDS
    ) -> None:
        self._admin, self._seconds = admin, seconds
        self._servers = {server.key: server for server in servers}

    def for_value(self, key: InstanceKey, query: str, expected: str) -> None:
        def is_reached() -> bool:
            return any(str(row["Value"]) == expected for row in self._admin.read(key, query))

        self._until(is_reached, f"{query} on {key} to show {expected}")

    def for_replication(self, key: InstanceKey) -> None:
        """Wait until the replica has applied all that the master has written so far."""
        source = self._servers[self._servers[key].master_key]
        if source.is_replica:
            self.for_replication(source.key)
        (row,) = self._admin.read(source.key, dialect_for(source.version).binary_log_status)
        target = BinlogCoordinates(row["File"], int(row["Position"]))

        def is_reached() -> bool:
            status = self._status(key)
            _raise_if_failed(key, status)
            return status.is_receiving and not status.applied.is_empty and status.applied >= target

        self._until(is_reached, f"{key} to catch up with {source.key}")

    def for_receiver(self, key: InstanceKey) -> None:
        def is_connected() -> bool:
            _raise_if_failed(key, status := self._status(key))
            return status.is_receiving

        self._until(is_connected, f"{key} to reconnect")

    def for_relay_log(self, key: InstanceKey) -> None:
        def is_applied() -> bool:
            status = self._status(key)
            (row,) = self._admin.read(key, "SELECT @@gtid_slave_pos AS applied")  # the column has local GTIDs
            return set(status.retrieved.split(",")) - {""} <= set(row["applied"].split(","))

        self._until(is_applied, f"{key} to apply its relay log")

    def _status(self, key: InstanceKey) -> ReplicaStatus:
        rows = self._admin.read(key, dialect_for(self._servers[key].version).channels)
        if not rows:
            raise SetupError(f"{key} is no longer a replica, so the plan is outdated")
        return ReplicaStatus.of(rows[0])

    def _until(self, condition: Callable[[], bool], what: str) -> None:
        wait_until(condition, what, self._seconds)


def wait_until(condition: Callable[[], bool], what: str, seconds: float, *, may_expire: bool = False) -> None:
    began, is_announced = time.monotonic(), False
    while not condition():
        waited = time.monotonic() - began
        if waited > seconds:
            if may_expire:
                return
            raise WaitExpiredError(f"waited {seconds:g} s for {what}")
        if waited > _QUIET_SECONDS and not is_announced:
            say(f"  waiting for {what}")
            is_announced = True
        time.sleep(_PAUSE_SECONDS if waited < _QUIET_SECONDS else 1)


def _raise_if_failed(key: InstanceKey, status: ReplicaStatus) -> None:
    """The SQL thread's message is left out, because it quotes the statement."""
    if not status.is_receiving and status.io_errno:
        raise SetupError(
            f"{key} cannot receive from its source ({status.io_error}): repair that now, as commits "
            "may be waiting for it"
        )
    if status.is_receiver_stopped or not status.is_applying:
        why = f" with error {status.sql_errno}" if status.sql_errno else ""
        raise SetupError(f"replication on {key} has stopped{why}: repair it")
