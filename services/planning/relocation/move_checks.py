"""Checks whether a replica can be moved to another source, and selects the method.

With GTID, a replica finds its position on any source. With file and position, the new position is known only
for a sibling that has executed exactly the same transactions, and for the source of the replica's source.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from services.cluster_record.leftover_channels import leftover_channel_advice
from services.model.addresses import match_nothing
from services.model.advice import Command, Prose
from services.model.binlog_gap import without_unlogged_history
from services.model.gtid import GtidSyntaxError
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.rejoin_state import executed_or_retrieved
from services.planning.compatibility import (
    ReplicationPolicy,
    why_cannot_auto_position,
    why_cannot_follow,
)
from services.planning.fitness import is_offline
from services.planning.step_kinds import StepKind


class MoveRefusedError(Exception):
    """Raised when a move is not allowed. The message gives the reason."""


class Servers:
    """The servers of a cluster, indexed by key. A failed lookup or check raises MoveRefusedError.

    ``ignores`` returns whether a server matches ``PromotionIgnoreHostnameFilters``.
    """

    def __init__(
        self,
        instances: Iterable[Instance],
        policy: ReplicationPolicy,
        ignores: Callable[[InstanceKey], bool] = match_nothing,
    ) -> None:
        self._instances = {server.key: server for server in instances}
        self.policy = policy
        self.ignores = ignores

    def __iter__(self) -> Iterator[Instance]:
        return iter(self._instances.values())

    def known(self, key: InstanceKey) -> Instance:
        """Return the server with this key, even if it is unreachable."""
        instance = self._instances.get(key)
        if instance is None:
            raise MoveRefusedError(f"Cannot read instance: {key}")
        return instance

    def server(self, key: InstanceKey) -> Instance:
        """Return the server with this key, which must be reachable."""
        instance = self.known(key)
        if not instance.is_last_check_valid:
            raise MoveRefusedError(f"{key} is unreachable: {instance.last_check_error or 'not polled yet'}")
        return instance

    def source_of(self, replica: Instance) -> Instance:
        """Return the replica's source, even if it is unreachable."""
        if not replica.is_replica:
            raise MoveRefusedError(f"instance is not a replica: {replica.key}")
        return self.known(replica.master_key)

    def grandparent_of(self, replica: Instance) -> Instance:
        """Return the source of the replica's source, which must be reachable."""
        source = self.source_of(replica)
        if not source.is_replica:
            raise MoveRefusedError(f"master is not a replica itself: {source.key}")
        return self.server(source.master_key)

    def replicas_of(self, key: InstanceKey, pattern: str = "") -> tuple[Instance, ...]:
        try:
            wanted = re.compile(pattern)
        except re.error as error:
            raise MoveRefusedError(f"the pattern {pattern!r} is not a regular expression: {error}") from None
        replicas = (peer for peer in self._instances.values() if peer.master_key == key and peer.key != key)
        return tuple(
            sorted((peer for peer in replicas if wanted.search(str(peer.key))), key=lambda peer: peer.key)
        )

    def _is_descendant(self, key: InstanceKey, ancestor: InstanceKey) -> bool:
        seen: set[InstanceKey] = set()
        while key in self._instances and key not in seen:
            if key == ancestor:
                return True
            seen.add(key)
            key = self._instances[key].master_key
        return False

    def move_kind(self, replica: Instance, source: Instance, *, by_gtid: bool = False) -> StepKind:
        """Return the kind of step that moves ``replica`` to ``source``. ``by_gtid`` allows only GTID.

        Raises MoveRefusedError with the reason if the move is not allowed.
        """
        self.server(replica.key)
        _check_group_replication(replica, source)
        if not replica.is_replica:
            raise MoveRefusedError(f"instance is not a replica: {replica.key}")
        if replica.key == source.key or self._is_descendant(source.key, replica.key):
            raise MoveRefusedError(f"{source.key} is either {replica.key} itself or one of its replicas")
        self.check_can_follow(replica, source)
        if by_gtid and not replica.uses_gtid:
            raise MoveRefusedError(why_cannot_auto_position(replica, source))
        if replica.uses_gtid:
            if source.key != replica.master_key:
                self._check_no_extra_transactions(replica, source)
            return StepKind.MOVE
        if source.key == replica.master_key:
            return StepKind.MOVE
        return self._positional_move_kind(replica, source)

    def check_can_follow(
        self, replica: Instance, source: Instance, in_place_of: Instance | None = None
    ) -> None:
        if reason := why_cannot_follow(replica, source, self.policy, in_place_of=in_place_of):
            raise MoveRefusedError(reason)
        if (
            is_offline(source)
            and source.key != replica.master_key
            and not self._has_connected_replica(source)
        ):
            raise MoveRefusedError(
                f"{source.key} has offline_mode = ON, so {replica.key} cannot connect to it: run "
                "SET GLOBAL offline_mode = OFF there"
            )

    def _has_connected_replica(self, source: Instance) -> bool:
        """An offline server still admits a replication account that is an administrator."""
        return any(replica.is_receiving for replica in self.replicas_of(source.key))

    def _positional_move_kind(self, replica: Instance, source: Instance) -> StepKind:
        if source.master_key == replica.master_key:
            if source.is_co_master and not source.read_only:
                raise MoveRefusedError(f"{source.key} is a writable co-master: make it read-only first")
            if self._is_reachable(replica.master_key):
                self._check_replicating(replica, source)
            else:
                _check_same_position(replica, source)
            return StepKind.MOVE_BELOW
        old_source = self.server(replica.master_key)
        if source.key == old_source.master_key:
            self._check_replicating(replica, old_source)
            return StepKind.MOVE_UP
        raise MoveRefusedError(
            f"{replica.key} does not use GTID, so it can only be moved to a sibling or to the source "
            f"of its source, and {source.key} is neither"
        )

    def with_source(self, replica: Instance, source: Instance) -> Servers:
        moved = replace(replica, master_key=source.key)
        return Servers({**self._instances, replica.key: moved}.values(), self.policy, self.ignores)

    def _is_reachable(self, key: InstanceKey) -> bool:
        return key in self._instances and self._instances[key].is_last_check_valid

    def _check_no_extra_transactions(self, replica: Instance, source: Instance) -> None:
        """Refuse to move an orphaned replica, or to change its cluster, if it has extra transactions.

        Its own cluster may need those transactions, and they are useless in another cluster.
        """
        elsewhere = replica.cluster_name != source.cluster_name
        if elsewhere and replica.has_several_sources:
            raise MoveRefusedError(
                f"{replica.key} is a multi-source replica and can only be moved within {replica.cluster_name}"
            )
        is_orphan = replica.master_key in self._instances and not self._is_reachable(replica.master_key)
        if not elsewhere and not is_orphan:
            return
        try:
            held = executed_or_retrieved(replica)
            extra = without_unlogged_history(held - executed_or_retrieved(source), held, source)
        except GtidSyntaxError as error:
            raise MoveRefusedError(f"{replica.key} and {source.key} cannot be compared: {error}") from None
        if extra:
            origin = f" from its unreachable source {replica.master_key}" if is_orphan else ""
            raise MoveRefusedError(f"{replica.key} has transactions{origin} that {source.key} lacks: {extra}")

    def _check_replicating(self, *replicas: Instance) -> None:
        """Require running replication and low lag, so that the servers can reach the same position soon."""
        max_lag = self.policy.reasonable_maintenance_lag_seconds
        for replica in replicas:
            if not replica.replication_running:
                why = replica.last_io_error or replica.last_sql_error or "start its replication first"
                raise MoveRefusedError(f"instance is not replicating: {replica.key}: {why}")
            lag = replica.replication_lag_seconds
            if lag is None:
                raise MoveRefusedError(f"cannot determine replication lag: {replica.key}")
            if abs(lag - replica.sql_delay_seconds) > max_lag:
                raise MoveRefusedError(f"lags too much: {replica.key}: {lag} s")


def _check_same_position(replica: Instance, sibling: Instance) -> None:
    """Require two siblings to have received the same binary log position from their dead source."""
    for server in (replica, sibling):
        if server.applier_state is not ThreadState.RUNNING:
            raise MoveRefusedError(
                f"instance is not replicating: {server.key}: {server.last_sql_error or 'stopped'}"
            )
    if replica.read_coordinates != sibling.read_coordinates:
        raise MoveRefusedError(
            f"{replica.master_key} is unreachable, and its replicas differ: {replica.key} has received up to "
            f"{replica.read_coordinates}, {sibling.key} up to {sibling.read_coordinates}"
        )


def _check_not_secondary(replica: Instance) -> None:
    if replica.is_group_member and replica.replication_group_member_role == "SECONDARY":
        raise MoveRefusedError(
            f"{replica.key} is a secondary replication group member, hence, it cannot be relocated"
        )


def _check_group_replication(replica: Instance, source: Instance) -> None:
    if not replica.is_group_member:
        return
    _check_not_secondary(replica)
    if replica.replication_group_name == source.replication_group_name:
        raise MoveRefusedError(f"{replica.key} and {source.key} are members of the same replication group")


def check_co_master(servers: Servers, replica: Instance, master: Instance) -> None:
    """Raise MoveRefusedError unless ``master`` can replicate from its own replica.

    Without GTID, the master starts at the end of the replica's binary log, since all earlier events came from
    the master. If the master already has a source, it must be reset first, as that position would be lost.
    """
    _check_not_secondary(replica)
    if master.master_key == replica.key:
        raise MoveRefusedError(f"instance {replica.key} is already co master of {master.key}")
    if leftover := leftover_channel_advice(master):
        raise MoveRefusedError(leftover)
    if not replica.read_only:
        raise MoveRefusedError(f"instance {replica.key} is not read-only; first make it read-only")
    if master.is_co_master:
        other = servers.known(master.master_key)
        if other.is_last_check_valid and not other.read_only:
            raise MoveRefusedError(
                f"{master.key} has the writable co-master {other.key}; cowardly refusing to demote it: make "
                "it read-only first"
            )
    elif master.is_replica:
        raise MoveRefusedError(f"{master.key} is not a real master: it replicates from {master.master_key}")
    servers.check_can_follow(master, replica)
    if master.is_replica and not replica.uses_gtid:
        raise MoveRefusedError(
            Prose(
                f"{replica.key} does not replicate by GTID, and {master.key} replicates from "
                f"{master.master_key}: first run ",
                Command("reset-replica", master.key),
            )
        )
