"""The table of findings. Severities, alerts, the reference page and the runbook's rows derive from it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum, IntEnum, auto

from services.analysis.codes import AnalysisCode
from services.model.advice import Command, Prose
from services.model.keys import NO_KEY, InstanceKey


class Severity(IntEnum):
    INFO = 0
    WARNING = 1
    ERROR = 2
    """Only in ``/api/replication-analysis``: one of orchestrator's failure codes that alerts as a warning."""
    CRITICAL = 3

    def __str__(self) -> str:
        return self.name.lower()


class Consequence(Enum):
    """What a finding means for the cluster, with the worst first."""

    NO_MASTER = auto()
    WRITES_STOPPED = auto()
    WRITES_AT_RISK = auto()
    """Writes are split or can be lost now, or nothing shows that they work."""
    SERVER = auto()
    """A server is not doing its job."""
    FAILOVER = auto()
    """The next failover would be refused, hang, or lose more than the configuration intends."""
    ADVICE = auto()

    @property
    def severity(self) -> Severity:
        if self in (Consequence.SERVER, Consequence.FAILOVER):
            return Severity.WARNING
        return Severity.INFO if self is Consequence.ADVICE else Severity.CRITICAL


@dataclass(frozen=True, slots=True)
class Row:
    consequence: Consequence
    meaning: str
    remedy: str | Command
    """The general remedy. Most findings have a more specific one."""

    def remedy_for(self, server: InstanceKey) -> Prose:
        """Return the remedy, with this server in each command that names none."""
        return Prose(*(
            replace(part, server=server) if isinstance(part, Command) and part.server == NO_KEY else part
            for part in Prose(self.remedy).parts
        ))  # fmt: skip


_Code = AnalysisCode
_NO_MASTER, _STOPPED, _AT_RISK, _SERVER, _FAILOVER, _ADVICE = Consequence

_REPLACED = "Start it, unless a failover has replaced it."
_START_ALL = "Check this node's network, and start the servers."
_IF_DOWN = Prose(
    "Check the network, the login and the server's load. If it is really down: ",
    Command("force-master-failover"),
)
_CHECK_ACCESS = "Check the network, the login and the server's load."
_UNUSABLE = Prose(
    "Free disk space, release the lock, or kill connections that are not committing. Or ", Command("recover")
)
_ACKNOWLEDGE = Prose("Start a replica. Or commit unprotected: ", Command("disable-semi-sync-master"))
_FIX_REPLICAS = "Follow the finding of each replica."
_MOVE_REPLICAS = "Start it, or move its replicas with `recover` if that does not happen automatically."
_DB1, _DB2 = InstanceKey("db1", 3306), InstanceKey("db2", 3306)
_ROW_FORMAT = "Set `binlog_format = ROW` everywhere."
_REBUILD = Command("rebuild", options="--confirm")

_ROWS = (
    (_Code.DEAD_MASTER, _NO_MASTER, "The master is unreachable, and no replica is replicating.", _REPLACED),
    (
        _Code.DEAD_MASTER_AND_SOME_REPLICAS, _NO_MASTER,
        "The master and some replicas are unreachable, and no other is replicating.", _REPLACED,
    ),
    (
        _Code.DEAD_CO_MASTER, _NO_MASTER,
        "A co-master is unreachable, and none of its replicas is replicating.", _REPLACED,
    ),
    (
        _Code.DEAD_CO_MASTER_AND_SOME_REPLICAS, _NO_MASTER,
        "A co-master and some of its replicas are unreachable, and no other is replicating.", _REPLACED,
    ),
    (
        _Code.DEAD_MASTER_WITHOUT_REPLICAS, _NO_MASTER,
        "The master is unreachable and has no replica.", _START_ALL,
    ),
    (
        _Code.DEAD_MASTER_AND_REPLICAS, _NO_MASTER,
        "The master and all its replicas are unreachable.", _START_ALL,
    ),
    (
        _Code.COMMITS_BLOCKED, _STOPPED,
        "Commits hang, because too few semi-sync replicas are connected.", _ACKNOWLEDGE,
    ),
    (
        _Code.LOCKED_SEMI_SYNC_MASTER, _STOPPED,
        "Commits wait for more semi-sync replicas than the master has.", _ACKNOWLEDGE,
    ),
    (_Code.MASTER_WITH_STUCK_COMMITS, _STOPPED, "The master is up, but no commit finishes.", _UNUSABLE),
    (
        _Code.MASTER_WITH_TOO_MANY_CONNECTIONS, _STOPPED,
        "The master refuses connections with error 1040.", _UNUSABLE,
    ),
    (
        _Code.NO_WRITEABLE_MASTER, _STOPPED, "No server of the cluster is writable.",
        Prose(Command("set-writeable"), ", unless the finding objects."),
    ),
    (
        _Code.CLOSED_MASTER, _STOPPED,
        "The master is writable, but a setting such as `offline_mode` keeps applications out.",
        "Run the statement that the finding names.",
    ),
    (
        _Code.UNROUTED_MASTER, _STOPPED, "HAProxy's writer checks name other servers, but not the master.",
        "Add it to the writer listener, and reload HAProxy.",
    ),
    (
        _Code.STRANDED_PROXY, _STOPPED,
        "A proxy has missed a change of master, and still routes to the old one.",
        "Let it reach the nodes again: check the firewall, and give it a current configuration.",
    ),
    (
        _Code.GROUP_QUORUM_LOST, _STOPPED, "A replication group or Galera cluster has no majority.",
        "Start the other members, or force a quorum by hand.",
    ),
    (
        _Code.SECOND_WRITER, _AT_RISK, "A second server accepts writes beside the master.",
        Prose("Choose one, here db2: ", Command("set-read-only", _DB2), ". Compare their data, then ",
              Command("rebuild", _DB2, "--confirm", _DB1)),
    ),
    (
        _Code.MASTER_LOST_DATA, _AT_RISK, "The master came back with less data than it had.",
        Prose("To keep its data: ", Command("set-writeable"), ", and for each replica ",
              Command("rebuild", _DB2, "--confirm"), ". To keep theirs: ",
              Command("force-master-failover", options="--accept-loss")),
    ),
    (
        _Code.UNPROTECTED_MASTER, _AT_RISK,
        "A master that was protected has confirmed commits without a replica, and would not be replaced.",
        "Start, fix or rebuild a replica.",
    ),
    (
        _Code.NOT_ENOUGH_VALID_SEMI_SYNC_REPLICAS, _AT_RISK,
        "Semi-sync has timed out, so the master commits without a replica.",
        "Start, fix or rebuild a replica.",
    ),
    (
        _Code.MASTER_CUT_OFF_FROM_REPLICAS, _AT_RISK,
        "The node reaches all servers, but no replica reaches the master.",
        "Repair the network between them, or run `recover`.",
    ),
    (_Code.UNREACHABLE_MASTER, _AT_RISK, "The master cannot be checked, but is not proven dead.", _IF_DOWN),
    (
        _Code.UNREACHABLE_MASTER_WITH_LAGGING_REPLICAS, _AT_RISK,
        "The master cannot be checked, and all its replicas lag.", _IF_DOWN,
    ),
    (
        _Code.DISPUTED_MASTER, _AT_RISK,
        "This node sees the master as dead, but no raft majority agrees.", _IF_DOWN,
    ),
    (
        _Code.WRITABLE_REPLICA, _SERVER, "A replica accepts writes.",
        Prose(Command("set-read-only"), ", and correct its option file."),
    ),
    (
        _Code.REPLICA_DOWN, _SERVER, "A replica or group member cannot be checked.",
        "Start it, or `retire` it.",
    ),
    (
        _Code.REPLICA_FAILED, _SERVER,
        "A replication thread has an error, receives nothing, or waits for disk space.",
        Prose("If its data differs: ", _REBUILD, ". Otherwise correct the cause, and run ",
              Command("start-replica")),
    ),
    (
        _Code.BINLOG_SERVER_FAILING_TO_CONNECT_TO_MASTER, _SERVER,
        "A binlog server cannot connect to its master.",
        "Repair it by hand: orchestray does not change binlog servers.",
    ),
    (
        _Code.REPLICA_STOPPED, _SERVER, "A replication thread was stopped.",
        Command("start-replica"),
    ),
    (
        _Code.APPLIER_BLOCKED, _SERVER, "Source-side semi-sync blocks a replica's SQL thread.",
        "Run `disable-semi-sync-master` on it, and correct its option file.",
    ),
    (
        _Code.LOST_REPLICA, _SERVER,
        "A former master has not returned, or a failover, rebuild or restart left a replica behind.",
        "Start it, then `rejoin` or `rebuild` it as the finding says.",
    ),
    (
        _Code.DEPOSED_MASTER, _SERVER, "A replaced master is reachable, but does not replicate.",
        "Run `rejoin`. If it has errant transactions, run `rewind`, or `rebuild` if that is refused.",
    ),
    (
        _Code.DETACHED_MEMBER, _SERVER, "A former replica has no source.",
        "Run `rejoin` or `rebuild`, or `forget` it.",
    ),
    (
        _Code.GROUP_MEMBER_OFFLINE, _SERVER, "A member is outside its group, and may be writable.",
        "Rejoin it to the group by hand.",
    ),
    (
        _Code.MEMORY_TABLES, _SERVER,
        "A restart has emptied MEMORY tables, which left errant transactions or stopped the SQL thread.",
        Prose(Command("reconcile-memory-tables"), ", and convert the tables to InnoDB."),
    ),
    (_Code.ERRANT_GTID, _SERVER, "A replica has transactions that its master lacks.", _REBUILD),
    (
        _Code.REPLICA_DIFFERS, _SERVER,
        "A server has skipped a transaction, or lacks one that was never logged, so its data may differ.",
        _REBUILD,
    ),
    (
        _Code.UNVERIFIED_TABLES, _SERVER,
        "An old master crashed with non-transactional tables, whose rows may differ from the master's.",
        Prose("Compare and correct them, then ", Command("untag", options="-t unverified-tables")),
    ),
    (
        _Code.EXPOSED_READERS, _SERVER,
        "Readers of an old master's binary log may have received transactions that the cluster lacks.",
        Prose("Give each a new snapshot, then ", Command("untag", options="-t exposed-readers")),
    ),
    (
        _Code.RETIRED_REPLICA, _SERVER, "A retired server replicates again, and may acknowledge commits.",
        Command("retire"),
    ),
    (
        _Code.BLOCKED_HOSTS, _SERVER,
        "A server refuses a host's clients after `max_connect_errors` failed handshakes.",
        "Clear its host cache with the statement that `show` prints, and raise `max_connect_errors`.",
    ),
    (
        _Code.REPLICA_LAGGING, _SERVER,
        "A replica lags by more than `ReasonableReplicationLagSeconds`, beyond any configured delay.",
        "Look for a long transaction, a lock or a slow disk on it.",
    ),
    (
        _Code.EVENTS_ON_REPLICA, _SERVER,
        "Scheduled events run on a MariaDB replica, and can write despite `read_only`.",
        "Set `event_scheduler = OFF` there.",
    ),
    (
        _Code.DUPLICATE_SERVER_ID, _SERVER, "Several replicas or binary log readers share a `server_id`.",
        "Give each its own.",
    ),
    (
        _Code.EXTERNAL_SOURCE, _SERVER,
        "The master's channel from outside the cluster is undeclared, broken or missing, or cannot move.",
        "Repair the channel, and list its source in `ExternalSourceFilters`.",
    ),
    (
        _Code.LEFTOVER_CHANNEL, _SERVER,
        "The master still has a channel from its time as a replica, after a restore or a promotion.",
        "Remove the channel with `reset-replica`.",
    ),
    (
        _Code.UNREACHABLE_CO_MASTER, _SERVER,
        "A co-master cannot be checked, but responds or still has replicas.", _CHECK_ACCESS,
    ),
    (
        _Code.DEAD_INTERMEDIATE_MASTER, _SERVER,
        "An intermediate master is unreachable, and none of its replicas is replicating.", _MOVE_REPLICAS,
    ),
    (
        _Code.DEAD_INTERMEDIATE_MASTER_AND_SOME_REPLICAS, _SERVER,
        "An intermediate master and some of its replicas are unreachable.", _MOVE_REPLICAS,
    ),
    (
        _Code.DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA_FAILING_TO_CONNECT, _SERVER,
        "An intermediate master is unreachable, also for its only replica.", _MOVE_REPLICAS,
    ),
    (
        _Code.DEAD_INTERMEDIATE_MASTER_WITH_SINGLE_REPLICA, _SERVER,
        "An intermediate master is unreachable, and its only replica is stopped.",
        "Start it, or `relocate` the replica.",
    ),
    (
        _Code.DEAD_INTERMEDIATE_MASTER_AND_REPLICAS, _SERVER,
        "An intermediate master and all its replicas are unreachable.", _START_ALL,
    ),
    (
        _Code.UNREACHABLE_INTERMEDIATE_MASTER, _SERVER,
        "An intermediate master cannot be checked, but responds or still has replicas.", _CHECK_ACCESS,
    ),
    (
        _Code.UNREACHABLE_INTERMEDIATE_MASTER_WITH_LAGGING_REPLICAS, _SERVER,
        "An intermediate master cannot be checked, and all its replicas lag.", _CHECK_ACCESS,
    ),
    (
        _Code.ALL_INTERMEDIATE_MASTER_REPLICAS_FAILING_TO_CONNECT_OR_DEAD, _SERVER,
        "An intermediate master is up, but no replica can connect to it.",
        "Repair the network, or move its replicas with `recover`.",
    ),
    (
        _Code.ALL_INTERMEDIATE_MASTER_REPLICAS_NOT_REPLICATING, _SERVER,
        "An intermediate master is up, but none of its replicas is replicating.", _FIX_REPLICAS,
    ),
    (
        _Code.DEAD_REPLICATION_GROUP_MEMBER_WITH_REPLICAS, _SERVER,
        "A group member is down or has left, and none of its replicas is replicating.", _MOVE_REPLICAS,
    ),
    (
        _Code.LOGIN_NOT_STORED, _FAILOVER,
        "A replica does not store its login, and forgets it when its IO thread stops.",
        "Store it with the statements that the finding names.",
    ),
    (
        _Code.RESTARTS_HELD_BACK, _FAILOVER,
        "A replica did not reconnect after orchestray restarted its IO thread, so optional restarts wait.",
        "Repair or retire that replica, or run the `untag` command that the finding names.",
    ),
    (
        _Code.NO_SUCCESSOR, _FAILOVER, "If the master died, no usable replica could be promoted.",
        "Repair or add a replica that may be promoted.",
    ),
    (
        _Code.FAILOVER_BLOCKS_WRITES, _FAILOVER,
        "If the master died, its successor's commits would wait for a semi-sync replica.",
        "Repair or add a replica, or set `OnLastReplicaLost` to `continue`.",
    ),
    (
        _Code.REPLICATION_LOGIN, _FAILOVER,
        "If the master died, the replicas could not log in to its successor.",
        Prose("Correct the account or the channels, then ", Command("test-replication-login")),
    ),
    (
        _Code.UNROUTED_SUCCESSOR, _FAILOVER,
        "HAProxy's writer checks name other servers, but not a replica that could be promoted.",
        "Add it to the writer listener, and reload HAProxy.",
    ),
    (
        _Code.SILENT_PROXY, _FAILOVER,
        "A proxy has stopped asking the leader, and would miss a change of master.",
        "Let it reach the nodes again: check the firewall, and give it a current configuration.",
    ),
    (
        _Code.FAILOVER_HELD_BACK, _FAILOVER, "If the master died, no automatic failover would start.",
        "Acknowledge the last failover, or enable recoveries.",
    ),
    (
        _Code.MASTER_SINGLE_REPLICA_NOT_REPLICATING, _FAILOVER,
        "The master's only replica is not replicating.", _FIX_REPLICAS,
    ),
    (_Code.MASTER_SINGLE_REPLICA_DEAD, _FAILOVER, "The master's only replica is unreachable.", _FIX_REPLICAS),
    (
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING, _FAILOVER,
        "The master is up, but no replica is replicating.", _FIX_REPLICAS,
    ),
    (
        _Code.ALL_MASTER_REPLICAS_NOT_REPLICATING_OR_DEAD, _FAILOVER,
        "The master is up, but each replica is unreachable or not replicating.", _FIX_REPLICAS,
    ),
    (
        _Code.ALL_CO_MASTER_REPLICAS_NOT_REPLICATING, _FAILOVER,
        "A co-master is up, but none of its replicas is replicating.", _FIX_REPLICAS,
    ),
    (
        _Code.MISSING_PRIVILEGES, _FAILOVER, "orchestray's account lacks privileges that a failover needs.",
        "Run the `GRANT` that the finding names on the master.",
    ),
    (
        _Code.DURABILITY_POLICY_NOT_MET, _FAILOVER,
        "The `DurabilityPolicy` cannot be met, or is not met yet.",
        "Add the replica or plugin that the finding names.",
    ),
    (
        _Code.ACKNOWLEDGER_STOPPED, _FAILOVER,
        "Commits depend on a semi-sync replica whose SQL thread is stopped, which can hold up a failover.",
        "Run `start-replica` on it, or add a replica.",
    ),
    (
        _Code.MASTER_WITH_TOO_MANY_SEMI_SYNC_REPLICAS, _FAILOVER,
        "More replicas acknowledge than `EnforceExactSemiSyncReplicas` allows.",
        "If it is not corrected automatically, enable recoveries.",
    ),
    (
        _Code.SEMI_SYNC_NOT_LOSSLESS, _ADVICE,
        "Semi-sync is in use, but its settings let a failover lose acknowledged writes.",
        "Change the setting that the finding names, or set a `DurabilityPolicy`.",
    ),
    (
        _Code.NO_LOGGING_REPLICAS, _ADVICE,
        "No replica logs replicated writes, so none can be the source of the others.",
        "Set `log_bin` and `log_replica_updates`, and restart the replicas.",
    ),
    (
        _Code.NO_FAILOVER_SUPPORT, _ADVICE, "Not all replicas use GTID, so a failover can lose some.",
        "Enable GTIDs, and run `enable-gtid` for each replica.",
    ),
    (
        _Code.STATEMENT_AND_MIXED_LOGGING_REPLICAS, _ADVICE,
        "Replicas log in the formats STATEMENT and MIXED, so some cannot follow others.", _ROW_FORMAT,
    ),
    (
        _Code.STATEMENT_AND_ROW_LOGGING_REPLICAS, _ADVICE,
        "Replicas log in the formats STATEMENT and ROW, so some cannot follow others.", _ROW_FORMAT,
    ),
    (
        _Code.MIXED_AND_ROW_LOGGING_REPLICAS, _ADVICE,
        "Replicas log in the formats MIXED and ROW, so some cannot follow others.", _ROW_FORMAT,
    ),
    (
        _Code.MULTIPLE_MAJOR_VERSIONS_LOGGING_REPLICAS, _ADVICE,
        "Replicas run different major versions, which limits the choice of a successor.",
        "Finish the upgrade.",
    ),
    (
        _Code.DIFFERENT_GTID_MODES, _ADVICE, "The master and its replicas differ in `gtid_mode`.",
        "Set it to `ON` everywhere.",
    ),
)  # fmt: skip

CATALOG: Mapping[AnalysisCode, Row] = {row[0]: Row(*row[1:]) for row in _ROWS}
"""The codes of findings, in the order in which they are shown: causes before their effects."""
POLL_TRIGGERS: Mapping[AnalysisCode, Row] = {
    _Code.FIRST_TIER_REPLICA_FAILING_TO_CONNECT_TO_MASTER: Row(
        _SERVER, "A direct replica cannot connect to the master.", ""
    ),
    _Code.LOCKED_SEMI_SYNC_MASTER_HYPOTHESIS: Row(
        _ADVICE, "The master has too few semi-sync replicas, so commits may be waiting.", ""
    ),
}
"""The codes of orchestrator that only ask for another poll. They are no findings, and have no remedy."""


def severity_of(codes: Iterable[AnalysisCode]) -> Severity:
    """Return the severity of an entry of ``/api/replication-analysis`` that has these codes."""
    worst = Severity.INFO
    for code in codes:
        row = CATALOG.get(code) or POLL_TRIGGERS.get(code)
        severity = row.consequence.severity if row else Severity.INFO
        is_failure = severity is Severity.WARNING and not code.endswith("StructureWarning")
        worst = max(worst, Severity.ERROR if is_failure else severity)
    return worst
