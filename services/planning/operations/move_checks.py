"""How a replica can be moved below another server, and the rules that forbid it.

By GTID a replica finds its place in any source by itself. By file and position its place is known in two
cases only: below a sibling that has executed exactly as much, and in the source of its source.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.transactions import TransactionSet
from services.planning.compatibility import (
    ReplicationPolicy,
    uses_gtid,
    why_not_follow,
    why_not_replicate_by_gtid,
)
from services.planning.step_kinds import StepKind

__all__ = ["MoveRefusedError", "Servers", "check_co_master", "nobody"]


def nobody(_key: InstanceKey) -> bool:
    return False


class MoveRefusedError(Exception):
    """The text is the reason."""


class Servers:
    """The servers of a cluster, by their names.

    ``ignores``: whether ``PromotionIgnoreHostnameFilters`` has a server.
    """

    def __init__(
        self,
        instances: Iterable[Instance],
        policy: ReplicationPolicy,
        ignores: Callable[[InstanceKey], bool] = nobody,
    ) -> None:
        self._instances = {one.key: one for one in instances}
        self.policy = policy
        self.ignores = ignores

    def __iter__(self) -> Iterator[Instance]:
        return iter(self._instances.values())

    def known(self, key: InstanceKey) -> Instance:
        """It may be dead."""
        found = self._instances.get(key)
        if found is None:
            raise MoveRefusedError(f"Cannot read instance: {key}")
        return found

    def server(self, key: InstanceKey) -> Instance:
        """It answers."""
        found = self.known(key)
        if not found.is_last_check_valid:
            raise MoveRefusedError(f"{key} is unreachable: {found.last_check_error or 'not polled yet'}")
        return found

    def source_of(self, replica: Instance) -> Instance:
        """It may be dead."""
        if not replica.is_replica:
            raise MoveRefusedError(f"instance is not a replica: {replica.key}")
        return self.known(replica.master_key)

    def above(self, replica: Instance) -> Instance:
        """The source of its source, which answers."""
        source = self.source_of(replica)
        if not source.is_replica:
            raise MoveRefusedError(f"master is not a replica itself: {source.key}")
        return self.server(source.master_key)

    def replicas_of(self, key: InstanceKey, pattern: str = "") -> tuple[Instance, ...]:
        try:
            wanted = re.compile(pattern)
        except re.error as error:
            raise MoveRefusedError(f"the pattern {pattern!r} is not a regular expression: {error}") from None
        replicas = (one for one in self._instances.values() if one.master_key == key and one.key != key)
        return tuple(
            sorted((one for one in replicas if wanted.search(str(one.key))), key=lambda one: one.key)
        )

    def _is_below(self, key: InstanceKey, ancestor: InstanceKey) -> bool:
        seen: set[InstanceKey] = set()
        while key in self._instances and key not in seen:
            if key == ancestor:
                return True
            seen.add(key)
            key = self._instances[key].master_key
        return False

    def how(self, replica: Instance, source: Instance, *, by_gtid: bool = False) -> StepKind:
        """How ``replica`` can be moved below ``source``; ``by_gtid``: in no other way than by GTID.

        Raises MoveRefusedError with the rule against it.
        """
        self.server(replica.key)
        _check_group(replica, source)
        if not replica.is_replica:
            raise MoveRefusedError(f"instance is not a replica: {replica.key}")
        if replica.key == source.key or self._is_below(source.key, replica.key):
            raise MoveRefusedError(f"{source.key} is {replica.key} or one of its replicas")
        self.check_can_follow(replica, source)
        if by_gtid and not uses_gtid(replica):
            raise MoveRefusedError(why_not_replicate_by_gtid(replica, source))
        if uses_gtid(replica):
            if source.key != replica.master_key:
                self._check_nothing_is_left_behind(replica, source)
            return StepKind.MOVE
        if source.key == replica.master_key:
            return StepKind.MOVE
        return self._by_position(replica, source)

    def check_can_follow(
        self, replica: Instance, source: Instance, in_place_of: Instance | None = None
    ) -> None:
        if reason := why_not_follow(replica, source, self.policy, in_place_of=in_place_of):
            raise MoveRefusedError(reason)

    def _by_position(self, replica: Instance, source: Instance) -> StepKind:
        if source.master_key == replica.master_key:
            if source.is_co_master and not source.read_only:
                raise MoveRefusedError(f"{source.key} is a writable co-master: make it read-only first")
            if self._answers(replica.master_key):
                self._check_replicates(replica, source)
            else:
                _check_same_place(replica, source)
            return StepKind.MOVE_BELOW
        present = self.server(replica.master_key)
        if source.key == present.master_key:
            self._check_replicates(replica, present)
            return StepKind.MOVE_UP
        raise MoveRefusedError(
            f"{replica.key} does not replicate by GTID: it can only follow a sibling or the source "
            f"of its source, and {source.key} is neither"
        )

    def with_source(self, replica: Instance, source: Instance) -> Servers:
        """As they will be once ``replica`` follows ``source``."""
        moved = replace(replica, master_key=source.key)
        return Servers({**self._instances, replica.key: moved}.values(), self.policy, self.ignores)

    def _answers(self, key: InstanceKey) -> bool:
        return key in self._instances and self._instances[key].is_last_check_valid

    def _check_nothing_is_left_behind(self, replica: Instance, source: Instance) -> None:
        """What only the replica has may be needed where it is, and is of no use in another cluster."""
        elsewhere = replica.cluster_name != source.cluster_name
        if elsewhere and replica.has_several_sources:
            raise MoveRefusedError(
                f"{replica.key} has several sources: it is moved only within {replica.cluster_name}"
            )
        is_orphan = replica.master_key in self._instances and not self._answers(replica.master_key)
        if not elsewhere and not is_orphan:
            return
        try:
            more = _held(replica) - _held(source)
        except GtidSyntaxError as error:
            raise MoveRefusedError(f"{replica.key} and {source.key} cannot be compared: {error}") from None
        if more:
            of = f" of {replica.master_key}, which is unreachable," if is_orphan else ""
            raise MoveRefusedError(f"{replica.key} has transactions{of} that {source.key} lacks: {more}")

    def _check_replicates(self, *replicas: Instance) -> None:
        """Both have to reach the same place soon."""
        most = self.policy.reasonable_maintenance_lag_seconds
        for one in replicas:
            if not one.replication_running:
                why = one.last_io_error or one.last_sql_error or "start its replication first"
                raise MoveRefusedError(f"instance is not replicating: {one.key}: {why}")
            lag = one.replication_lag_seconds
            if lag is None:
                raise MoveRefusedError(f"cannot determine replication lag: {one.key}")
            if abs(lag - one.sql_delay_seconds) > most:
                raise MoveRefusedError(f"lags too much: {one.key}: {lag} s")


def _held(instance: Instance) -> TransactionSet:
    """All that it has executed or retrieved."""
    retrieved = instance.retrieved_gtid_set or instance.gtid_io_pos
    return parse_gtids(instance.executed, mariadb=instance.is_mariadb) | parse_gtids(
        retrieved, mariadb=instance.is_mariadb
    )


def _check_same_place(replica: Instance, sibling: Instance) -> None:
    """Their source is dead: neither can receive what only the other one has."""
    for one in (replica, sibling):
        if one.applier_state is not ThreadState.RUNNING:
            raise MoveRefusedError(
                f"instance is not replicating: {one.key}: {one.last_sql_error or 'stopped'}"
            )
    if replica.read_coordinates != sibling.read_coordinates:
        raise MoveRefusedError(
            f"{replica.master_key} is unreachable, and of its binary log {replica.key} has received up to "
            f"{replica.read_coordinates}, {sibling.key} up to {sibling.read_coordinates}"
        )


def _check_not_secondary(replica: Instance) -> None:
    if replica.is_group_member and replica.replication_group_member_role == "SECONDARY":
        raise MoveRefusedError(
            f"{replica.key} is a secondary replication group member, hence, it cannot be relocated"
        )


def _check_group(replica: Instance, source: Instance) -> None:
    if not replica.is_group_member:
        return
    _check_not_secondary(replica)
    if replica.replication_group_name == source.replication_group_name:
        raise MoveRefusedError(f"{replica.key} and {source.key} are members of the same replication group")


def check_co_master(servers: Servers, replica: Instance, master: Instance) -> None:
    """Whether ``master`` may replicate from its own replica. Raises MoveRefusedError.

    Without GTID it begins where the replica's binary log ends: everything before is the master's own. A
    master that replicates from another one has to end that first, because its place there would be lost.
    """
    _check_not_secondary(replica)
    if master.master_key == replica.key:
        raise MoveRefusedError(f"instance {replica.key} is already co master of {master.key}")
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
    if master.is_replica and not uses_gtid(replica):
        raise MoveRefusedError(
            f"{replica.key} does not replicate by GTID, and {master.key} replicates from "
            f"{master.master_key}: end that first (`orchestray -c reset-replica -i {master.key}`)"
        )
