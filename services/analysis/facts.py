"""Counts and flags that describe an analysed server and its direct replicas.

Facts are computed once per server, and the table of problems only reads them. A live snapshot holds details
that orchestrator lacks: check outcomes, error numbers and ages. These are unknown for an instance that was
loaded from a file, so its facts are exactly those that orchestrator would compute.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from services.analysis.policy import AnalysisPolicy
from services.model.channel import NETWORK_ERRNOS, OFFLINE_ERRNOS
from services.model.commit_wait import CommitWait
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.versions import Version
from services.planning.fitness import is_offline
from services.planning.semi_sync.blocking_check import is_acknowledging

_REJECTION_ERRNOS = frozenset(
    {
        1040,  # ER_CON_COUNT_ERROR
        1042,  # ER_BAD_HOST_ERROR
        1043,  # ER_HANDSHAKE_ERROR
        1044,  # ER_DBACCESS_DENIED_ERROR
        1045,  # ER_ACCESS_DENIED_ERROR
        1053,  # ER_SERVER_SHUTDOWN
        1129,  # ER_HOST_IS_BLOCKED
        1130,  # ER_HOST_NOT_PRIVILEGED
        1203,  # ER_TOO_MANY_USER_CONNECTIONS
        1226,  # ER_USER_LIMIT_REACHED
        1862,  # ER_MUST_CHANGE_PASSWORD_LOGIN
        2026,  # CR_SSL_CONNECTION_ERROR
        2059,  # CR_AUTH_PLUGIN_CANNOT_LOAD
        2061,  # CR_AUTH_PLUGIN_ERR
        3118,  # ER_ACCOUNT_HAS_BEEN_LOCKED
        3159,  # ER_SECURE_TRANSPORT_REQUIRED
    }
)
"""IO thread errors which show that the source responded, but rejected the connection."""

_CONNECT_ERRNOS = NETWORK_ERRNOS | _REJECTION_ERRNOS

_JUST_STARTED_SECONDS = 90

_CONNECT_ERROR_PATTERN = re.compile(r"error .*connecting to (?:master|source)", re.IGNORECASE | re.DOTALL)
"""orchestrator's pattern for connection errors. It is used when the error number is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """The state of one server and its replicas. The ``count_…`` fields count direct replicas only."""

    instance: Instance
    replicas: tuple[Instance, ...]

    is_master: bool
    is_co_master: bool
    is_group_member: bool
    is_binlog_server: bool
    is_valid: bool  # LastCheckValid
    answers_with_error: bool  # the last check failed after the server had replied, so it is up
    is_failing_to_connect: bool
    is_stale: bool  # the binary log position has not advanced for too long
    stuck: CommitWait | None = None  # set if client commits have been waiting for too long
    has_just_started: bool = False
    failed_witness: bool = False  # a replica could not reconnect after its IO thread was restarted
    is_refuted: bool = False  # a witness test failed, although IO threads may still appear connected

    count_replicas: int
    count_valid: int
    count_replicating: int  # valid, both threads running
    count_failing: int  # valid, failing to connect to this server
    count_downtimed: int
    count_lagging: int
    count_delayed: int
    count_semi_sync: int
    count_logging: int
    count_statement: int
    count_mixed: int
    count_row: int
    count_major_versions: int

    all_oracle_gtid: bool
    all_mariadb_gtid: bool
    all_binlog_servers: bool
    min_gtid_mode: str
    max_gtid_mode: str
    max_gtid_errant: str

    enforce_exact_semi_sync: bool
    recover_non_writeable_master: bool

    @property
    def is_unreachable_master(self) -> bool:
        return self.is_master and not self.is_valid

    @property
    def is_reachable_master(self) -> bool:
        return self.is_master and self.is_valid

    @property
    def is_read_only_master(self) -> bool:
        """Whether the master is read-only. A co-master must be the root, with no writable peer reachable."""
        if not self.instance.is_co_master:
            return self.is_master and self.instance.read_only and not self.instance.is_standby
        others = (peer for peer in self.replicas if peer.is_co_master and peer.is_last_check_valid)
        is_top = self.instance.replication_depth == 0
        return is_top and self.instance.read_only and all(peer.read_only for peer in others)

    @property
    def is_unreachable_co_master(self) -> bool:
        return self.is_co_master and not self.is_valid

    @property
    def is_reachable_co_master(self) -> bool:
        return self.is_co_master and self.is_valid

    @property
    def is_unreachable_intermediate(self) -> bool:
        return not self.is_master and not self.is_valid

    @property
    def is_reachable_intermediate(self) -> bool:
        return not self.is_master and self.is_valid

    @property
    def locks_out_replicas(self) -> bool:
        """Whether ``offline_mode`` explains missing semi-sync replicas. No client can be waiting then."""
        return is_offline(self.instance) and (
            not self.count_replicating
            or any(peer.last_io_errno in OFFLINE_ERRNOS for peer in self.replicas)
            # A replica that has just been disconnected shows a network error, or has not been polled since.
            or self.count_failing > 0
            or sum(map(is_acknowledging, self.replicas)) > self.instance.semi_sync_master_clients
        )

    @property
    def all_valid(self) -> bool:
        """Whether the last check of every replica succeeded. True if there are no replicas."""
        return self.count_valid == self.count_replicas

    @property
    def some_valid(self) -> bool:
        return 0 < self.count_valid < self.count_replicas

    @property
    def any_replicating(self) -> bool:
        return self.count_replicating > 0 and not self.is_refuted

    @property
    def none_replicating(self) -> bool:
        return self.count_replicating == 0 or self.is_refuted

    @property
    def all_lagging(self) -> bool:
        """Whether all replicas lag, and at least one of them is not a delayed replica."""
        return self.count_lagging == self.count_replicas and self.count_delayed < self.count_replicas


def collect_facts(
    instance: Instance,
    replicas: tuple[Instance, ...],
    policy: AnalysisPolicy,
    *,
    failed_witness: bool = False,
) -> Facts:
    valid = [replica for replica in replicas if replica.is_last_check_valid]
    logging = [server for server in replicas if server.log_bin_enabled and server.log_replica_updates_enabled]
    formats = [replica.binlog_format.upper() for replica in logging]
    gtid_modes = [replica.gtid_mode for replica in replicas]
    outcome, wait = instance.last_check_outcome, instance.commit_wait
    return Facts(
        instance=instance,
        replicas=replicas,
        is_master=_is_master(instance),
        is_co_master=instance.is_co_master or any(replica.is_co_master for replica in replicas),
        is_group_member=instance.is_group_member or instance.follows_group_primary,
        is_binlog_server=instance.is_binlog_server,
        is_valid=instance.is_last_check_valid,
        answers_with_error=outcome.has_replied and outcome is not CheckOutcome.OK,
        is_failing_to_connect=_is_failing_to_connect(instance),
        failed_witness=failed_witness,
        is_refuted=failed_witness and outcome.is_connection_failure,
        is_stale=instance.binlog_coordinates_stale_seconds > policy.locked_semi_sync_seconds,
        stuck=wait if wait is not None and wait.seconds >= policy.stuck_commit_seconds else None,
        has_just_started=has_just_started(instance),
        count_replicas=len(replicas),
        count_valid=len(valid),
        count_replicating=_count(valid, _is_replicating),
        count_failing=_count(valid, _is_failing_to_connect),
        count_downtimed=_count(replicas, lambda replica: replica.is_downtimed),
        count_lagging=_count(replicas, lambda replica: is_lagging(replica, policy)),
        count_delayed=_count(replicas, lambda replica: replica.sql_delay_seconds > 0),
        count_semi_sync=_count(replicas, lambda replica: replica.semi_sync_replica_enabled),
        count_logging=len(logging),
        count_statement=formats.count("STATEMENT"),
        count_mixed=formats.count("MIXED"),
        count_row=formats.count("ROW"),
        count_major_versions=len({Version.parse(replica.version).major for replica in logging}),
        all_oracle_gtid=_nonempty_and_all(valid, lambda replica: replica.using_oracle_gtid),
        all_mariadb_gtid=_nonempty_and_all(valid, lambda replica: replica.using_mariadb_gtid),
        all_binlog_servers=_nonempty_and_all(valid, lambda replica: replica.is_binlog_server),
        min_gtid_mode=min(gtid_modes, default=""),
        max_gtid_mode=max(gtid_modes, default=""),
        max_gtid_errant=max((r.gtid_errant for r in replicas if not r.is_downtimed), default=""),
        enforce_exact_semi_sync=policy.enforce_exact_semi_sync,
        recover_non_writeable_master=policy.recover_non_writeable_master,
    )


def has_just_started(instance: Instance) -> bool:
    """Return whether the server started so recently that IO threads may not have retried (default: 60 s)."""
    return instance.uptime_seconds < _JUST_STARTED_SECONDS


def receiver_in_network_error(replica: Instance) -> bool:
    """Return whether the IO thread cannot reach the source. A thread stopped without error does not count."""
    if replica.receiver_state is ThreadState.RUNNING:
        return False
    if replica.last_io_errno is None:
        return _CONNECT_ERROR_PATTERN.search(replica.last_io_error) is not None
    return replica.last_io_errno in NETWORK_ERRNOS


def _is_master(instance: Instance) -> bool:
    """Return whether the server has no source and is not a Group Replication secondary."""
    belongs_to_group = bool(instance.replication_group_name)
    may_be = not belongs_to_group or instance.replication_group_member_role == "PRIMARY"
    return may_be and not instance.follows_group_primary and not instance.master_key.is_server_address


def _is_replicating(replica: Instance) -> bool:
    return replica.receiver_state is ThreadState.RUNNING and replica.applier_state is ThreadState.RUNNING


def _is_failing_to_connect(replica: Instance) -> bool:
    """Return whether the SQL thread is running while the IO thread cannot connect, for any reason."""
    if replica.receiver_state is ThreadState.RUNNING or replica.applier_state is not ThreadState.RUNNING:
        return False
    if replica.last_io_errno is None:
        return _CONNECT_ERROR_PATTERN.search(replica.last_io_error) is not None
    is_trying = replica.receiver_state is ThreadState.OTHER and replica.last_io_errno != 0
    return is_trying or replica.last_io_errno in _CONNECT_ERRNOS


def is_lagging(replica: Instance, policy: AnalysisPolicy) -> bool:
    lag_seconds = replica.replication_lag_seconds
    return lag_seconds is not None and lag_seconds > policy.reasonable_replication_lag_seconds


def _count(replicas: Iterable[Instance], condition: Callable[[Instance], bool]) -> int:
    return sum(map(condition, replicas))


def _nonempty_and_all(replicas: list[Instance], condition: Callable[[Instance], bool]) -> bool:
    return bool(replicas) and all(map(condition, replicas))
