"""Keys about the watched servers: connections, discovery, names, classification and replication."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass

from services.config.addresses import check_endpoint
from services.config.errors import PassedOverError, UnfitValueError
from services.config.filters import check_pattern
from services.config.keys import UNSUPPORTED, key
from services.config.kinds import (
    FLAG,
    NATURAL,
    NO_SECRET,
    PATH,
    PORT,
    POSITIVE,
    SECRET,
    SIGNED,
    SIGNED_POSITIVE,
    TEXT,
    CheckedText,
    Choice,
    Map,
    Number,
    Texts,
    Whole,
)
from services.config.service_keys import HOST_FILTERS, ServiceKeys
from services.config.values import FrozenMap, Secret

__all__ = ["TopologyKeys"]

_NO_QUEUE = "there is no queue: each server is polled by a task of its own"


def _check_place_pattern(text: str) -> str:
    return check_pattern(text, groups=1)


def _check_seed(text: str) -> None:
    try:
        check_endpoint(text)
    except UnfitValueError as error:
        raise PassedOverError(str(error)) from None


_PATTERNS = Texts(check_pattern)
_PATTERN = CheckedText(check_pattern)
_PLACE_PATTERN = CheckedText(_check_place_pattern)
_PACKET = Whole(-1, signed=True)
_NO_ENTRIES: FrozenMap[str] = FrozenMap()
_RESOLVE = Choice("none", "default", "cname", "ip", others_mean="none")
_RESOLVE_MYSQL = Choice(
    "", "none", "default", "hostname", "@@hostname", "report_host", "@@report_host", others_mean="none"
)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class TopologyKeys(ServiceKeys):
    """Connections, discovery, names, classification and replication."""

    MySQLTopologyUser: str = key(
        TEXT, "", "account on all watched servers", group="Connections to watched servers"
    )
    MySQLTopologyPassword: Secret = key(SECRET, NO_SECRET, "its password")
    MySQLTopologyCredentialsConfigFile: str = key(PATH, "", "file with user and password under `[client]`")
    MySQLTopologyUseMutualTLS: bool = key(FLAG, False, "use TLS with every server")
    MySQLTopologyUseMixedTLS: bool = key(FLAG, True, "use TLS with servers that refuse a login without")
    TLSCacheTTLFactor: int = key(
        NATURAL,
        100,
        "how long a server is remembered as one of these",
        never="it is found out at each connect",
    )
    MySQLTopologySSLPrivateKeyFile: str = key(PATH, "", "private key of the client certificate")
    MySQLTopologySSLCertFile: str = key(PATH, "", "client certificate")
    MySQLTopologySSLCAFile: str = key(PATH, "", "CA that signed the servers' certificates")
    MySQLTopologySSLSkipVerify: bool = key(FLAG, False, "do not verify the servers' certificates")
    MySQLTopologyMaxAllowedPacket: int = key(
        _PACKET, -1, "largest packet", never="a reply is bounded by its timeout"
    )
    MySQLConnectTimeoutSeconds: int = key(
        SIGNED_POSITIVE, 2, "limit of each connect and login, also to the backend"
    )
    MySQLDiscoveryReadTimeoutSeconds: int = key(SIGNED_POSITIVE, 10, "time limit of a poll")
    MySQLTopologyReadTimeoutSeconds: int = key(
        SIGNED_POSITIVE,
        600,
        "limit of all other statements",
        never="each kind of statement has a limit of its own",
    )
    MySQLConnectionLifetimeSeconds: int = key(
        SIGNED, 0, "how long a connection is kept, also to the backend; 0: no limit"
    )
    DefaultInstancePort: int = key(PORT, 3306, "port of names that have none")

    InstancePollSeconds: int = key(POSITIVE, 5, "interval between polls of a server", group="Discovery")
    InstanceHeartbeatMilliseconds: int = key(
        Whole(10, 60_000),
        500,
        "how often a server with replicas is pinged, and how long the reply may take",
        unit="ms",
        own=True,
    )
    ReasonableInstanceCheckSeconds: int = key(
        NATURAL, 1, "a poll that takes longer than `InstancePollSeconds` and this has failed"
    )
    DiscoverySeeds: tuple[str, ...] = key(Texts(_check_seed), (), "servers from which discovery starts")
    DiscoverByShowSlaveHosts: bool = key(
        FLAG, False, "find replicas by `SHOW REPLICAS`", never="that is always done, where it is allowed"
    )
    DiscoveryIgnoreHostnameFilters: tuple[str, ...] = key(HOST_FILTERS, (), "servers that are not polled")
    DiscoveryIgnoreReplicaHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "replicas that are not followed"
    )
    DiscoveryIgnoreMasterHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "masters that are not followed"
    )
    DiscoveryIgnoreReplicationUsernameFilters: tuple[str, ...] = key(
        _PATTERNS, (), "servers that replicate as such a user are not kept"
    )
    EnableDiscoveryFiltersLogs: bool = key(FLAG, True, "log servers that are left out for their user")
    UnseenInstanceForgetHours: int = key(NATURAL, 240, "servers unseen for so long are forgotten; 0: never")
    SnapshotTopologiesIntervalHours: int = key(
        NATURAL, 0, "how often the trees of all clusters are kept in the audit; 0: never"
    )
    DeadInstancePollSecondsMultiplyFactor: float = key(
        Number(1, 1000), 1.0, "by how much the pause between polls of a dead server grows"
    )
    DeadInstancePollSecondsMax: int = key(POSITIVE, 300, "longest such pause")
    DeadInstanceDiscoveryMaxConcurrency: int = key(
        NATURAL, 0, "dead servers that a process checks at a time; 0: 32"
    )
    DeadInstanceDiscoveryLogsEnabled: bool = key(
        FLAG, False, "log each failed poll of a dead server", never="each change is logged once"
    )
    DiscoveryMaxConcurrency: int = key(POSITIVE, 300, "polls at a time", never=_NO_QUEUE)
    DiscoveryQueueCapacity: int = key(POSITIVE, 100_000, "servers that may wait for a poll", never=_NO_QUEUE)
    DiscoveryQueueMaxStatisticsSize: int = key(SIGNED, 120, "statistics of that queue", never=_NO_QUEUE)
    SkipMaxScaleCheck: bool = key(FLAG, True, "`false`: look for MaxScale", never=UNSUPPORTED)

    HostnameResolveMethod: str = key(
        _RESOLVE,
        "default",
        "how a host name is looked up: `none`, `default` (both: not at all), `cname` or `ip`",
        group="Names of servers",
    )
    MySQLHostnameResolveMethod: str = key(
        _RESOLVE_MYSQL,
        "@@hostname",
        "name that a server has for itself: `@@hostname`, `@@report_host` or `none`",
    )
    RejectHostnameResolvePattern: str = key(_PATTERN, "", "names that match are not used")
    ExpiryHostnameResolvesMinutes: int = key(
        SIGNED,
        60,
        "how long a name is used until it is looked up again; lifetime of `register-hostname-unresolve`",
    )
    SkipBinlogServerUnresolveCheck: bool = key(FLAG, True, never="binlog servers are not supported")

    DetectClusterAliasQuery: str = key(
        TEXT, "", "query for the alias of the server's cluster", group="Classification"
    )
    DetectClusterDomainQuery: str = key(TEXT, "", "query for the domain of the server's cluster")
    DetectInstanceAliasQuery: str = key(TEXT, "", "query for the server's alias")
    DetectPromotionRuleQuery: str = key(
        TEXT, "", "query for the promotion rule: `prefer`, `neutral`, `prefer_not` or `must_not`"
    )
    DetectDataCenterQuery: str = key(TEXT, "", "query for the data centre; goes before `DataCenterPattern`")
    DetectRegionQuery: str = key(TEXT, "", "query for the region; goes before `RegionPattern`")
    DetectPhysicalEnvironmentQuery: str = key(
        TEXT, "", "query for the environment; goes before `PhysicalEnvironmentPattern`"
    )
    DetectSemiSyncEnforcedQuery: str = key(TEXT, "", "query for the semi-sync priority; 0: asynchronous")
    DetectPseudoGTIDQuery: str = key(
        TEXT, "", "query that gives 1 if Pseudo-GTID is in use; shown, and not used"
    )
    DataCenterPattern: str = key(
        _PLACE_PATTERN, "", "its first group, found in the host name, is the data centre"
    )
    RegionPattern: str = key(_PLACE_PATTERN, "", "the same for the region")
    PhysicalEnvironmentPattern: str = key(_PLACE_PATTERN, "", "the same for the environment")
    ClusterNameToAlias: FrozenMap[str] = key(
        Map(TEXT, check_pattern),
        _NO_ENTRIES,
        "pattern of a cluster's name to its alias, where no query gives one",
    )
    CandidateInstanceExpireMinutes: int = key(NATURAL, 60, "lifetime of a registered promotion rule")
    InstancePoolExpiryMinutes: int = key(NATURAL, 60, "lifetime of a pool's content")
    SupportFuzzyPoolHostnames: bool = key(FLAG, True, "allow parts of names in `submit-pool-instances`")

    ReplicationLagQuery: str = key(
        TEXT, "", "query for the lag in seconds, in place of seconds behind source", group="Replication"
    )
    SlaveLagQuery: str = key(TEXT, "", "former name of `ReplicationLagQuery`")
    ReasonableReplicationLagSeconds: int = key(
        SIGNED,
        10,
        "a larger lag is a problem; a recovery waits so long for an applier that makes no progress",
    )
    ReasonableMaintenanceReplicationLagSeconds: int = key(
        SIGNED, 20, "a larger lag is shown in the topology, and refuses moves and planned takeovers"
    )
    VerifyReplicationFilters: bool = key(
        FLAG, False, "moves: refuse a source with replication filters, unless both have them"
    )
    LowerReplicaVersionAllowed: bool = key(
        FLAG, False, "allow a replica of a lower major version than its source"
    )
    ReplicationCredentialsQuery: str = key(
        TEXT,
        "",
        "query for the replication account: user, password, and optionally CA, certificate and key paths",
    )
    MaxConcurrentReplicaOperations: int = key(
        SIGNED_POSITIVE, 5, "replicas that are re-pointed at a time", never="all are"
    )
    UseSuperReadOnly: bool = key(
        FLAG,
        False,
        "`set-read-only` also sets `super_read_only`; a recovery always does",
    )
