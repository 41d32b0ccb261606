"""Keys for the service itself: API, access control, logging, backend, raft and webhooks."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

import re
from dataclasses import dataclass

from services.config.addresses import (
    check_advertised_url,
    check_endpoint,
    check_listen_address,
    check_network,
    check_url_path,
    check_url_prefix,
)
from services.config.errors import InvalidValueError
from services.config.filters import check_host_filter
from services.config.keys import key
from services.config.kinds import (
    FLAG,
    NATURAL,
    NO_SECRET,
    PATH,
    PORT,
    POSITIVE,
    SECRET,
    SIGNED_POSITIVE,
    TEXT,
    TEXTS,
    Backend,
    CheckedText,
    Choice,
    DataFile,
    TextList,
    WholeNumber,
)
from services.config.values import Secret

_UNUSED_BY_ORCHESTRATOR = "orchestrator does not use it either"

_BULK = "batches are sized by the pending writes"

HOST_FILTERS = TextList(check_host_filter)
_URL_PATH = CheckedText(check_url_path, required=True)
_LISTEN = CheckedText(check_listen_address, required=True)
_ENDPOINT = CheckedText(check_endpoint)
_PACKET = WholeNumber(-1, signed=True)
_IDENTITY = Choice("", "none", "FQDN", "hostname", "custom", others_mean="none")
_AUTHENTICATION = Choice("", "none", "basic", "multi", "proxy", "token", "oauth")
_SETUP_NAME = re.compile(r"[A-Za-z0-9_-]{1,32}")


def _check_setup_name(text: str) -> None:
    if not _SETUP_NAME.fullmatch(text):
        raise InvalidValueError("is not valid in a lock name; use 1 to 32 of the characters A-Z a-z 0-9 _ -")


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class ServiceKeys:
    ListenAddress: str = key(
        _LISTEN,
        ":3000",
        "host and port of the HTTP API; without a host, it listens on all IPv4 and IPv6 addresses",
        restart=True,
        group="Service and API",
    )
    ListenSocket: str = key(
        PATH,
        "",
        "Unix socket to listen on instead of TCP; other nodes then need `HTTPAdvertise` to name a proxy for "
        "it",
        restart=True,
    )
    HTTPAdvertise: str = key(
        CheckedText(check_advertised_url), "", "URL at which other nodes reach this node's API", restart=True
    )
    URLPrefix: str = key(CheckedText(check_url_prefix), "", "path prefix of all routes", restart=True)
    StatusEndpoint: str = key(_URL_PATH, "/api/status", "path of the status check", restart=True)
    ReadOnly: bool = key(FLAG, False, "refuse all requests that make changes")
    ObserveOnly: bool = key(
        FLAG,
        False,
        "only log what would be done: never change a server, proxy or key-value store, or run a hook",
        restart=True,
        own=True,
    )
    PrependMessagesWithOrcIdentity: str = key(
        _IDENTITY,
        "",
        "prefix API messages with the node's name: `FQDN`, `hostname` or `custom`; empty or `none`: no "
        "prefix",
        restart=True,
    )
    CustomOrcIdentity: str = key(
        TEXT, "", "node name for the `custom` prefix; also the fallback host name", restart=True
    )
    ProblemIgnoreHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS,
        (),
        "servers to omit from `problems`, and replicas whose own trouble raises no finding or alert",
    )
    OSCIgnoreHostnameFilters: tuple[str, ...] = key(
        HOST_FILTERS, (), "servers to omit from `cluster-osc-replicas`"
    )
    DiscoveryCollectionRetentionSeconds: int = key(NATURAL, 120, "how long discovery metrics are kept")
    PrometheusEnabled: bool = key(FLAG, True, "serve metrics at `/metrics`", own=True)
    PrometheusWithoutPassword: bool = key(
        FLAG, False, "serve `/metrics` without authentication, regardless of `AuthenticationMethod`", own=True
    )
    RemoveTextFromHostnameDisplay: str = key(TEXT, "", "text to strip from host names on the web page")
    WebMessage: str = key(TEXT, "", "text shown on the web page")
    ProbeActorsMax: int = key(
        NATURAL,
        0,
        "maximum number of polling actors per Ray node; with more servers, an actor polls several; 0: based "
        "on the host's capacity",
        unit="actors",
        restart=True,
        own=True,
    )
    RestartLeaderAfterSeconds: int = key(
        POSITIVE, 5, "how long the Leader actor may hang before it is restarted", unit="s", own=True
    )
    NodeDirectory: str = key(
        PATH,
        "",
        "directory for this node's locks and state; empty: `<SQLite3DataFile>.node-<listen port>`, or with a "
        "MySQL backend `orchestray/<SetupName>.node-<listen port>` under `$XDG_STATE_HOME` "
        "(`~/.local/state`)",
        restart=True,
        own=True,
    )
    EnvironmentFile: str = key(
        PATH,
        "",
        "file of `NAME=value` lines, such as that of the systemd unit; it is reread at each reload, and "
        "takes precedence over the environment for `${NAME}` secrets",
        own=True,
    )

    AuthenticationMethod: str = key(
        _AUTHENTICATION,
        "",
        "`basic`, `multi`, `proxy` or `token`; empty: only root, the service's user and its group, on this "
        "host; `none`: everyone may read, and this host may make changes; with `oauth`, the node refuses to "
        "start",
        group="Access",
    )
    HTTPAuthUser: str = key(TEXT, "", "user name for `basic` and `multi` authentication")
    HTTPAuthPassword: Secret = key(SECRET, NO_SECRET, "password of `HTTPAuthUser`")
    HTTPReadOnlyPassword: Secret = key(
        SECRET,
        NO_SECRET,
        "with `multi`: password of the user `readonly`; empty: it gets only the health checks",
        own=True,
    )
    AllowChangesByGet: bool = key(
        FLAG, True, "accept changes by `GET` as well as `POST`; the command line client needs this", own=True
    )
    ChangesPerMinute: int = key(
        NATURAL, 6000, "rate limit for change requests, per caller; 0: no limit", unit="changes", own=True
    )
    AuthUserHeader: str = key(TEXT, "X-Forwarded-User", "with `proxy`: header that contains the user name")
    AuthProxies: tuple[str, ...] = key(
        TextList(check_network),
        (),
        "with `proxy`: addresses or networks from which `AuthUserHeader` is trusted; empty: loopback",
        own=True,
    )
    PowerAuthUsers: tuple[str, ...] = key(
        TEXTS, ("*",), "with `proxy`: users who may make changes; `*`: all users"
    )
    PowerAuthGroups: tuple[str, ...] = key(TEXTS, (), "with `proxy`: Unix groups that may make changes")
    AccessTokenUseExpirySeconds: int = key(NATURAL, 60, "with `token`: how soon a new token must be used")
    AccessTokenExpiryMinutes: int = key(NATURAL, 1440, "with `token`: lifetime of a token")
    OAuthClientId: str = key(TEXT, "", never=_UNUSED_BY_ORCHESTRATOR)
    OAuthClientSecret: Secret = key(SECRET, NO_SECRET, never=_UNUSED_BY_ORCHESTRATOR)
    OAuthScopes: tuple[str, ...] = key(TEXTS, (), never=_UNUSED_BY_ORCHESTRATOR)
    UseSSL: bool = key(FLAG, False, "serve the API over TLS (1.2 or newer)", restart=True)
    UseMutualTLS: bool = key(FLAG, False, "require client certificates signed by `SSLCAFile`", restart=True)
    SSLSkipVerify: bool = key(FLAG, False, "do not verify the certificates of other nodes")
    SSLPrivateKeyFile: str = key(PATH, "", "private key of the API, if not in `SSLCertFile`", restart=True)
    SSLCertFile: str = key(PATH, "", "certificate of the API, with its intermediate CAs", restart=True)
    SSLCAFile: str = key(PATH, "", "CA for verifying clients and other nodes", restart=True)
    SSLValidOUs: tuple[str, ...] = key(
        TEXTS, (), "organisational units accepted in client certificates; empty: all"
    )
    StatusOUVerify: bool = key(FLAG, False, "require client certificates for status checks too")

    Debug: bool = key(FLAG, False, "also log each step of a recovery or operation", group="Log and audit")
    LogFormat: str = key(
        Choice("text", "json", "auto"),
        "text",
        "log format of `orchestray serve`: `text`, `json`, or `auto` (JSON unless the output is a terminal)",
        restart=True,
        own=True,
    )
    EnableSyslog: bool = key(FLAG, False, "log to syslog as well")
    AuditLogFile: str = key(PATH, "", "file to which audit entries are appended")
    AuditToSyslog: bool = key(FLAG, False, "send audit entries to syslog as well")
    AuditToBackendDB: bool = key(
        FLAG,
        False,
        "show the audit in `/api/audit`. Effectively `true` unless the configuration explicitly sets it to "
        "`false`; even then, the audit is still stored",
    )
    AuditPurgeDays: int = key(
        NATURAL, 7, "how long audit entries, detections, recoveries and their steps are kept"
    )

    BackendDB: str = key(
        Backend(), "mysql", "backend type: `mysql` or `sqlite`", restart=True, group="Backend database"
    )
    SQLite3DataFile: str = key(DataFile(), "", "path of the SQLite database", restart=True)
    MySQLOrchestratorHost: str = key(TEXT, "", "host of the MySQL backend", restart=True)
    MySQLOrchestratorPort: int = key(PORT, 3306, "port of the MySQL backend", restart=True)
    MySQLOrchestratorDatabase: str = key(
        TEXT, "", "name of the backend database, which is created if it does not exist", restart=True
    )
    MySQLOrchestratorTableEngine: str = key(
        Choice("InnoDB", "NDB"), "InnoDB", "storage engine for new backend tables", restart=True, own=True
    )
    MySQLOrchestratorUser: str = key(
        TEXT, "", "account with all privileges on the backend database", restart=True
    )
    MySQLOrchestratorPassword: Secret = key(SECRET, NO_SECRET, "password of the backend user", restart=True)
    MySQLOrchestratorCredentialsConfigFile: str = key(
        PATH, "", "option file with the backend user and password under `[client]`", restart=True
    )
    MySQLOrchestratorUseMutualTLS: bool = key(FLAG, False, "use TLS for the backend", restart=True)
    MySQLOrchestratorSSLPrivateKeyFile: str = key(
        PATH, "", "private key of the client certificate", restart=True
    )
    MySQLOrchestratorSSLCertFile: str = key(PATH, "", "client certificate", restart=True)
    MySQLOrchestratorSSLCAFile: str = key(PATH, "", "CA of the backend's certificate", restart=True)
    MySQLOrchestratorSSLSkipVerify: bool = key(
        FLAG, False, "do not verify the backend's certificate", restart=True
    )
    MySQLOrchestratorSSLVerifyHostname: bool = key(
        FLAG, False, "also verify that the backend's certificate names the host", restart=True, own=True
    )
    MySQLOrchestratorMaxPoolConnections: int = key(
        SIGNED_POSITIVE,
        128,
        "limit on backend connections per process. A process uses at most five (the Leader one more, for its "
        "lease), so only values below 5 have an effect; the pool never has fewer than two",
        restart=True,
    )
    MySQLOrchestratorReadTimeoutSeconds: int = key(
        SIGNED_POSITIVE, 30, "timeout for each backend response; a store call is limited to 5 s", restart=True
    )
    MySQLOrchestratorRejectReadOnly: bool = key(
        FLAG, False, "reconnect if the backend server is read-only", restart=True
    )
    MySQLOrchestratorMaxAllowedPacket: int = key(
        _PACKET, -1, "maximum packet size", restart=True, never="the server's limit applies"
    )
    SkipOrchestratorDatabaseUpdate: bool = key(FLAG, False, "do not create the tables", restart=True)
    PanicIfDifferentDatabaseDeploy: bool = key(
        FLAG,
        False,
        "refuse tables from another version",
        restart=True,
        never="tables from a newer version are always refused",
    )
    BufferInstanceWrites: bool = key(FLAG, False, "write poll results in batches", never="always enabled")
    InstanceWriteBufferSize: int = key(SIGNED_POSITIVE, 100, "rows per batch", never=_BULK)
    InstanceFlushIntervalMilliseconds: int = key(
        SIGNED_POSITIVE, 100, "maximum delay before a batch is written", never=_BULK
    )
    LeaseMilliseconds: int = key(
        WholeNumber(100),
        3000,
        "how long the leader's lease lasts without renewal; at least twice `LeaseRenewMilliseconds`",
        unit="ms",
        restart=True,
        own=True,
    )
    LeaseRenewMilliseconds: int = key(
        WholeNumber(10), 1000, "how often the lease is renewed", unit="ms", restart=True, own=True
    )
    SetupName: str = key(
        CheckedText(_check_setup_name, required=True),
        "orchestray",
        "name of this installation, used in its locks on monitored servers; 1 to 32 of `A-Z a-z 0-9 _ -`",
        restart=True,
        own=True,
    )

    RaftEnabled: bool = key(FLAG, False, "run as a raft member", restart=True, group="Raft members")
    RaftNodes: tuple[str, ...] = key(
        TextList(check_endpoint), (), "addresses of all raft members, including this node", restart=True
    )
    RaftBind: str = key(
        _ENDPOINT,
        "127.0.0.1:10008",
        "address on which this member listens; `0.0.0.0` is all IPv4 addresses, and `[::]` adds IPv6",
        restart=True,
    )
    RaftAdvertise: str = key(
        _ENDPOINT,
        "",
        "this member's entry in `RaftNodes`; empty: `RaftBind`, or the host name if that is a wildcard",
        restart=True,
    )
    DefaultRaftPort: int = key(PORT, 10008, "port for raft addresses that omit one", restart=True)
    RaftDataDir: str = key(
        PATH, "", "directory for the raft log and snapshots, created if it does not exist", restart=True
    )
    RaftSecret: Secret = key(
        SECRET,
        NO_SECRET,
        "secret for TLS between raft members; at least 16 characters, and the same on all; empty, without "
        "certificates: derived from `MySQLTopologyPassword`, which must then be set",
        own=True,
    )
    RaftSecondSecret: Secret = key(
        SECRET,
        NO_SECRET,
        "for secret rotation: also accepted, and tried if `RaftSecret` is rejected",
        own=True,
    )
    RaftSSLCertFile: str = key(
        PATH,
        "",
        "this member's certificate (PEM) for mutual TLS between members; it must name the member's host or "
        "its entry in `RaftNodes`",
        own=True,
    )
    RaftSSLPrivateKeyFile: str = key(PATH, "", "private key of `RaftSSLCertFile`", own=True)
    RaftSSLCAFile: str = key(PATH, "", "CA that signed the certificates of all members", own=True)
    RaftQuorumOfEyes: bool = key(
        FLAG,
        True,
        "require a failure quorum: replace a master only if a majority of all raft members sees it as dead; "
        "`false`: the leader decides alone",
        own=True,
    )

    WebhookURL: Secret = key(
        SECRET,
        NO_SECRET,
        "URL that receives a JSON message when a failure is detected, when its recovery ends, and when the "
        "recovery is acknowledged",
        group="Webhooks",
        own=True,
    )
    WebhookFindings: bool = key(
        FLAG, False, "also send each warning and critical finding to the webhooks, except PagerDuty", own=True
    )
    WebhookSecret: Secret = key(SECRET, NO_SECRET, "secret for signing webhook messages", own=True)
    SlackWebhookURL: Secret = key(SECRET, NO_SECRET, "URL of a Slack incoming webhook", own=True)
    TeamsWebhookURL: Secret = key(SECRET, NO_SECRET, "URL of a Microsoft Teams workflow", own=True)
    PagerDutyRoutingKey: Secret = key(
        SECRET, NO_SECRET, "integration key (Events API v2) of a PagerDuty service", own=True
    )
    PagerDutyURL: str = key(
        TEXT, "https://events.pagerduty.com/v2/enqueue", "URL of the PagerDuty Events API", own=True
    )
    WebhookRetrySeconds: int = key(NATURAL, 600, "how long a failed delivery is retried", unit="s", own=True)
