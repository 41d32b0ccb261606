"""Keys for the monitored servers: connections, discovery, host names, classification and replication."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from services.config.addresses import check_endpoint, check_network
from services.config.errors import IgnoredValueError, InvalidValueError
from services.config.filters import check_host_filter, check_pattern
from services.config.host_credentials import HostCredentials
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
    TextList,
    WholeNumber,
    no_check,
)
from services.config.service_keys import HOST_FILTERS, ServiceKeys
from services.config.values import FrozenMap, Secret

_NO_QUEUE = "there is no queue; each server has its own polling task"


def _check_location_pattern(text: str) -> str:
    return check_pattern(text, groups=1)


def _check_seed(text: str) -> None:
    try:
        check_endpoint(text)
    except InvalidValueError as error:
        raise IgnoredValueError(str(error)) from None


_PATTERNS = TextList(check_pattern)
_PATTERN = CheckedText(check_pattern)
_LOCATION_PATTERN = CheckedText(_check_location_pattern)
_PACKET = WholeNumber(-1, signed=True)
_NO_ENTRIES: FrozenMap[str] = FrozenMap()
_NO_ACCOUNTS: FrozenMap[FrozenMap[Any]] = FrozenMap()
_RESOLVE = Choice("none", "default", "cname", "ip", others_mean="none")
_RESOLVE_MYSQL = Choice(
    "", "none", "default", "hostname", "@@hostname", "report_host", "@@report_host", others_mean="none"
)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class TopologyKeys(ServiceKeys):
    MySQLTopologyUser: str = key(
        TEXT, "", "account used on all monitored servers", group="Connections to monitored servers"
    )
    MySQLTopologyPassword: Secret = key(SECRET, NO_SECRET, "password of `MySQLTopologyUser`")
    MySQLTopologyCredentialsConfigFile: str = key(
        PATH, "", "option file with the user and password under `[client]`"
    )
    MySQLTopologySecondPassword: Secret = key(
        SECRET, NO_SECRET, "tried if `MySQLTopologyPassword` is refused, for rotations", own=True
    )
    MySQLTopologyCredentialsByHost: FrozenMap[FrozenMap[Any]] = key(
        Map(HostCredentials(), check_host_filter),
        _NO_ACCOUNTS,
        "maps host filters to other accounts: `User`, `Password`, `SecondPassword`, or an option `File`",
        own=True,
    )
    MySQLTopologyUseMutualTLS: bool = key(FLAG, False, "use TLS with every server")
    MySQLTopologyUseMixedTLS: bool = key(FLAG, True, "use TLS with servers that require it")
    MySQLTopologyPreferTLS: bool = key(
        FLAG,
        True,
        "except for polls, use TLS with servers that offer it; if that fails, send them no password. "
        "After a restart, this also applies to a MySQL backend",
        own=True,
    )
    TLSCacheTTLFactor: int = key(
        NATURAL, 100, "how long a server's need for TLS is cached", never="it is detected on each connection"
    )
    MySQLTopologySSLPrivateKeyFile: str = key(PATH, "", "private key of the client certificate")
    MySQLTopologySSLCertFile: str = key(PATH, "", "client certificate")
    MySQLTopologySSLCAFile: str = key(PATH, "", "CA that signed the servers' certificates")
    MySQLTopologySSLSkipVerify: bool = key(FLAG, False, "do not verify the servers' certificates")
    MySQLTopologySSLVerifyHostname: bool = key(
        FLAG, False, "also verify that a server's certificate names the host", own=True
    )
    MySQLTopologyAllowedNetworks: tuple[str, ...] = key(
        TextList(check_network),
        (),
        "the only addresses or networks in which servers are contacted; empty: all",
        own=True,
    )
    AllowCleartextPasswords: bool = key(
        FLAG,
        False,
        "without verified TLS, still send a password in clear text to a server, the backend or ProxySQL if "
        "it asks for that, as PAM and LDAP accounts do",
        own=True,
    )
    MySQLTopologyMaxAllowedPacket: int = key(
        _PACKET, -1, "maximum packet size", never="responses are limited by their timeout"
    )
    MySQLConnectTimeoutSeconds: int = key(
        SIGNED_POSITIVE, 2, "timeout for connecting and logging in, also to the backend"
    )
    MySQLDiscoveryReadTimeoutSeconds: int = key(SIGNED_POSITIVE, 10, "timeout for a poll")
    MySQLTopologyReadTimeoutSeconds: int = key(
        SIGNED_POSITIVE, 600, "timeout for other statements", never="each statement type has its own timeout"
    )
    MySQLConnectionLifetimeSeconds: int = key(
        SIGNED, 0, "maximum lifetime of a connection, also to the backend; 0: no limit"
    )
    DefaultInstancePort: int = key(PORT, 3306, "port for server addresses that omit one")

    InstancePollSeconds: int = key(POSITIVE, 5, "interval between polls of a server", group="Discovery")
    InstanceHeartbeatMilliseconds: int = key(
        WholeNumber(10, 60_000),
        500,
        "ping interval and timeout for servers with replicas",
        unit="ms",
        own=True,
    )
    ReasonableInstanceCheckSeconds: int = key(
        NATURAL, 1, "a poll counts as failed if it takes longer than `InstancePollSeconds` plus this time"
    )
    DiscoverySeeds: tuple[str, ...] = key(TextList(_check_seed), (), "servers from which discovery starts")
    DiscoverByShowSlaveHosts: bool = key(
        FLAG, False, "find replicas with `SHOW REPLICAS`", never="always done, given the privilege"
    )
    DiscoveryIgnoreHostnameFilters: tuple[str, ...] = key(HOST_FILTERS, (), "servers that are not polled")
    DiscoveryIgnoreReplicaHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "replicas that are not discovered through their source"
    )
    DiscoveryIgnoreMasterHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "sources that are not discovered through their replicas"
    )
    ExternalSourceFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "sources outside the clusters, which are neither polled nor changed", own=True
    )
    DiscoveryIgnoreReplicationUsernameFilters: tuple[str, ...] = key(
        _PATTERNS, (), "ignore servers whose replication user matches one of these patterns"
    )
    EnableDiscoveryFiltersLogs: bool = key(FLAG, True, "log servers ignored for their replication user")
    UnseenInstanceForgetHours: int = key(NATURAL, 240, "forget servers unseen for this long; 0: never")
    SnapshotTopologiesIntervalHours: int = key(
        NATURAL, 0, "interval between snapshots of all topologies in the audit; 0: no snapshots"
    )
    DeadInstancePollSecondsMultiplyFactor: float = key(
        Number(1, 1000), 1.0, "backoff factor for the poll interval of an unreachable server"
    )
    DeadInstancePollSecondsMax: int = key(POSITIVE, 300, "maximum poll interval of an unreachable server")
    DeadInstanceDiscoveryMaxConcurrency: int = key(
        NATURAL, 0, "how many unreachable servers each process checks at once; 0 means 32"
    )
    DeadInstanceDiscoveryLogsEnabled: bool = key(
        FLAG, False, "log each failed poll of an unreachable server", never="each state change is logged once"
    )
    DiscoveryMaxConcurrency: int = key(POSITIVE, 300, "maximum concurrent polls", never=_NO_QUEUE)
    DiscoveryQueueCapacity: int = key(POSITIVE, 100_000, "capacity of the discovery queue", never=_NO_QUEUE)
    DiscoveryQueueMaxStatisticsSize: int = key(SIGNED, 120, "queue statistics to keep", never=_NO_QUEUE)
    SkipMaxScaleCheck: bool = key(FLAG, True, "skip the detection of MaxScale", never=UNSUPPORTED)

    HostnameResolveMethod: str = key(
        _RESOLVE,
        "default",
        "how host names are resolved: `cname` or `ip`; with `none` or `default` they are used as given",
        group="Server names",
    )
    MySQLHostnameResolveMethod: str = key(
        _RESOLVE_MYSQL,
        "@@hostname",
        "variable from which a server's own name is read: `@@hostname`, `@@report_host` or `none`",
    )
    HostnameReplacements: FrozenMap[str] = key(
        Map(TEXT, no_check),
        FrozenMap(),
        "maps the name that a server reports for itself to the one to use, as in its certificate",
        own=True,
    )
    RejectHostnameResolvePattern: str = key(_PATTERN, "", "resolved names that match are not used")
    ExpiryHostnameResolvesMinutes: int = key(
        SIGNED, 60, "how long resolved names are cached; also the lifetime of `register-hostname-unresolve`"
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
    DetectDataCenterQuery: str = key(TEXT, "", "query for the data center; overrides `DataCenterPattern`")
    DetectRegionQuery: str = key(TEXT, "", "query for the region; overrides `RegionPattern`")
    DetectPhysicalEnvironmentQuery: str = key(
        TEXT, "", "query for the environment; overrides `PhysicalEnvironmentPattern`"
    )
    DetectSemiSyncEnforcedQuery: str = key(TEXT, "", "query for the semi-sync priority; 0: asynchronous")
    DetectPseudoGTIDQuery: str = key(TEXT, "", "query that returns 1 if Pseudo-GTID is used; display only")
    DataCenterPattern: str = key(
        _LOCATION_PATTERN, "", "pattern whose first group extracts the data center from the host name"
    )
    RegionPattern: str = key(
        _LOCATION_PATTERN, "", "pattern whose first group extracts the region from the host name"
    )
    PhysicalEnvironmentPattern: str = key(
        _LOCATION_PATTERN, "", "pattern whose first group extracts the environment from the host name"
    )
    ClusterNameToAlias: FrozenMap[str] = key(
        Map(TEXT, check_pattern),
        _NO_ENTRIES,
        "maps cluster name patterns to aliases; used if `DetectClusterAliasQuery` returns no alias",
    )
    CandidateInstanceExpireMinutes: int = key(NATURAL, 60, "lifetime of a registered promotion rule")
    InstancePoolExpiryMinutes: int = key(NATURAL, 60, "lifetime of a pool's submitted members")
    SupportFuzzyPoolHostnames: bool = key(FLAG, True, "allow partial host names in `submit-pool-instances`")

    ReplicationLagQuery: str = key(
        TEXT,
        "",
        "query for the replication lag in seconds, used instead of `Seconds_Behind_Source`",
        group="Replication",
    )
    SlaveLagQuery: str = key(TEXT, "", "former name of `ReplicationLagQuery`")
    ReasonableReplicationLagSeconds: int = key(
        SIGNED,
        10,
        "lag above this is reported as a problem; also how long a recovery waits for a SQL thread that makes "
        "no progress",
    )
    ReasonableMaintenanceReplicationLagSeconds: int = key(
        SIGNED, 20, "lag above this is shown in the topology, and blocks moves and planned takeovers"
    )
    VerifyReplicationFilters: bool = key(
        FLAG, False, "refuse to move a replica without replication filters to a source that has them"
    )
    LowerReplicaVersionAllowed: bool = key(
        FLAG, False, "allow a replica to run an older major version than its source"
    )
    ReplicationUser: str = key(
        TEXT,
        "",
        "the replicas' account, for new channels; it takes precedence over `ReplicationCredentialsQuery`",
        own=True,
    )
    ReplicationPassword: Secret = key(SECRET, NO_SECRET, "password of `ReplicationUser`", own=True)
    ReplicationCredentialsQuery: str = key(
        TEXT, "", "query for the replication user and password, and optionally CA, certificate and key paths"
    )
    MaxConcurrentReplicaOperations: int = key(
        SIGNED_POSITIVE, 5, "maximum replicas re-pointed at once", never="all are re-pointed in parallel"
    )
    UseSuperReadOnly: bool = key(
        FLAG, False, "make `set-read-only` also set `super_read_only`; a recovery always sets it"
    )
