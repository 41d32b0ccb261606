"""Counts and flags of an analysed server and its direct replicas.

Facts are computed once per server; the table of problems only reads them. A live snapshot has more than
orchestrator knows (how a check ended, error numbers, ages). For an instance that was read from a file these
are unknown, and the facts are exactly those of orchestrator.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from services.analysis.policy import AnalysisPolicy
from services.model.commit_wait import CommitWait
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.network_errors import NETWORK_ERRNOS
from services.model.versions import Version

__all__ = ["Facts", "has_just_started", "observe", "receiver_in_network_error"]

_ANSWER_ERRNOS = frozenset(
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
"""Errors of a receiver that was refused by an answer of the server."""

_CONNECT_ERRNOS = NETWORK_ERRNOS | _ANSWER_ERRNOS

_JUST_STARTED_SECONDS = 90

_CONNECT_WORDS = re.compile(r"error .*connecting to (?:master|source)", re.IGNORECASE | re.DOTALL)
"""orchestrator's test, for receivers of which only the text is known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """``count_…`` are numbers of direct replicas."""

    instance: Instance
    replicas: tuple[Instance, ...]

    is_master: bool
    is_co_master: bool
    is_group_member: bool
    is_binlog_server: bool
    is_valid: bool  # LastCheckValid
    answers_with_error: bool  # its last check got an error packet: it is alive
    is_failing_to_connect: bool
    is_stale: bool  # its binary log stands still for too long
    stuck: CommitWait | None = None  # its clients' commits have not ended for too long
    has_just_started: bool = False
    is_refuted: bool = False  # a witness could not connect: its receivers have not noticed yet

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
    def is_lost_master(self) -> bool:
        return self.is_master and not self.is_valid

    @property
    def is_seen_master(self) -> bool:
        return self.is_master and self.is_valid

    @property
    def is_read_only_master(self) -> bool:
        """Of co-masters: the cluster's master, if no reachable one is writable."""
        if not self.instance.is_co_master:
            return self.is_master and self.instance.read_only
        others = (one for one in self.replicas if one.is_co_master and one.is_last_check_valid)
        is_top = self.instance.replication_depth == 0
        return is_top and self.instance.read_only and all(one.read_only for one in others)

    @property
    def is_lost_co_master(self) -> bool:
        return self.is_co_master and not self.is_valid

    @property
    def is_seen_co_master(self) -> bool:
        return self.is_co_master and self.is_valid

    @property
    def is_lost_intermediate(self) -> bool:
        return not self.is_master and not self.is_valid

    @property
    def is_seen_intermediate(self) -> bool:
        return not self.is_master and self.is_valid

    @property
    def all_valid(self) -> bool:
        """Also of no replicas."""
        return self.count_valid == self.count_replicas

    @property
    def some_valid(self) -> bool:
        return 0 < self.count_valid < self.count_replicas

    @property
    def some_replicate(self) -> bool:
        return self.count_replicating > 0 and not self.is_refuted

    @property
    def none_replicates(self) -> bool:
        return self.count_replicating == 0 or self.is_refuted

    @property
    def all_lag(self) -> bool:
        """And not because all are configured to (delayed replicas)."""
        return self.count_lagging == self.count_replicas and self.count_delayed < self.count_replicas


def observe(
    instance: Instance,
    replicas: tuple[Instance, ...],
    policy: AnalysisPolicy,
    *,
    failed_witness: bool = False,
) -> Facts:
    valid = [replica for replica in replicas if replica.is_last_check_valid]
    logging = [each for each in replicas if each.log_bin_enabled and each.log_replica_updates_enabled]
    formats = [replica.binlog_format.upper() for replica in logging]
    gtid_modes = [replica.gtid_mode for replica in replicas]
    outcome, wait = instance.last_check_outcome, instance.commit_wait
    return Facts(
        instance=instance,
        replicas=replicas,
        is_master=_is_master(instance),
        is_co_master=instance.is_co_master or any(replica.is_co_master for replica in replicas),
        is_group_member=instance.is_group_member,
        is_binlog_server=instance.is_binlog_server,
        is_valid=instance.is_last_check_valid,
        answers_with_error=outcome.is_answer and outcome is not CheckOutcome.OK,
        is_failing_to_connect=_is_failing_to_connect(instance),
        is_refuted=failed_witness and outcome.is_silence,
        is_stale=instance.binlog_coordinates_stale_seconds > policy.locked_semi_sync_seconds,
        stuck=wait if wait is not None and wait.seconds >= policy.stuck_commit_seconds else None,
        has_just_started=has_just_started(instance),
        count_replicas=len(replicas),
        count_valid=len(valid),
        count_replicating=_count(valid, _is_replicating),
        count_failing=_count(valid, _is_failing_to_connect),
        count_downtimed=_count(replicas, lambda replica: replica.is_downtimed),
        count_lagging=_count(replicas, lambda replica: _lags(replica, policy)),
        count_delayed=_count(replicas, lambda replica: replica.sql_delay_seconds > 0),
        count_semi_sync=_count(replicas, lambda replica: replica.semi_sync_replica_enabled),
        count_logging=len(logging),
        count_statement=formats.count("STATEMENT"),
        count_mixed=formats.count("MIXED"),
        count_row=formats.count("ROW"),
        count_major_versions=len({Version.parse(replica.version).major for replica in logging}),
        all_oracle_gtid=_all_of_some(valid, lambda replica: replica.using_oracle_gtid),
        all_mariadb_gtid=_all_of_some(valid, lambda replica: replica.using_mariadb_gtid),
        all_binlog_servers=_all_of_some(valid, lambda replica: replica.is_binlog_server),
        min_gtid_mode=min(gtid_modes, default=""),
        max_gtid_mode=max(gtid_modes, default=""),
        max_gtid_errant=max((each.gtid_errant for each in replicas if not each.is_downtimed), default=""),
        enforce_exact_semi_sync=policy.enforce_exact_semi_sync,
        recover_non_writeable_master=policy.recover_non_writeable_master,
    )


def has_just_started(instance: Instance) -> bool:
    """So lately that receivers may not have tried to connect again: by default they do once a minute."""
    return instance.uptime_seconds < _JUST_STARTED_SECONDS


def receiver_in_network_error(replica: Instance) -> bool:
    """Its receiver cannot reach its source. One that was stopped without an error is no evidence."""
    if replica.receiver_state is ThreadState.RUNNING:
        return False
    if replica.last_io_errno is None:
        return _CONNECT_WORDS.search(replica.last_io_error) is not None
    return replica.last_io_errno in NETWORK_ERRNOS


def _is_master(instance: Instance) -> bool:
    """It has no source, and is not a secondary of a group."""
    belongs_to_group = bool(instance.replication_group_name)
    may_be = not belongs_to_group or instance.replication_group_member_role == "PRIMARY"
    return may_be and not instance.master_key.names_a_server


def _is_replicating(replica: Instance) -> bool:
    return replica.receiver_state is ThreadState.RUNNING and replica.applier_state is ThreadState.RUNNING


def _is_failing_to_connect(replica: Instance) -> bool:
    """The receiver cannot connect, for any reason; the applier runs."""
    if replica.receiver_state is ThreadState.RUNNING or replica.applier_state is not ThreadState.RUNNING:
        return False
    if replica.last_io_errno is None:
        return _CONNECT_WORDS.search(replica.last_io_error) is not None
    is_trying = replica.receiver_state is ThreadState.OTHER and replica.last_io_errno != 0
    return is_trying or replica.last_io_errno in _CONNECT_ERRNOS


def _lags(replica: Instance, policy: AnalysisPolicy) -> bool:
    lag_seconds = replica.replication_lag_seconds
    return lag_seconds is not None and lag_seconds > policy.reasonable_replication_lag_seconds


def _count(replicas: Iterable[Instance], condition: Callable[[Instance], bool]) -> int:
    return sum(map(condition, replicas))


def _all_of_some(replicas: list[Instance], condition: Callable[[Instance], bool]) -> bool:
    return bool(replicas) and all(map(condition, replicas))
