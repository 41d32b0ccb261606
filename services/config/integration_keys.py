"""Keys for key-value stores and proxies."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

import re
from dataclasses import dataclass

from services.config.addresses import check_endpoint, check_listen_address, check_network
from services.config.errors import InvalidValueError
from services.config.keys import key
from services.config.kinds import (
    FLAG,
    NO_SECRET,
    PATH,
    PORT,
    SECRET,
    SIGNED,
    TEXT,
    CheckedText,
    Choice,
    TextList,
    WholeNumber,
    no_check,
)
from services.config.recovery_keys import RecoveryKeys
from services.config.values import Secret

OF_THE_FORK = frozenset(
    {"ProxySQLAdminPort", "ProxySQLWriterHostgroup", "ProxySQLReaderHostgroup", "ProxySQLPreFailoverAction"}
)
"""Keys from ProxySQL's fork of orchestrator. Existing files use them, so a doubtful value only warns."""

_PAIR = re.compile(r"([0-9]{1,9})(?:/([0-9]{1,9}))?")
_ONE_TRANSACTION = "a cluster's keys are always written in one transaction"


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class KeyValueKeys(RecoveryKeys):
    KVClusterMasterPrefix: str = key(
        TEXT, "mysql/master", "each master is published under `<prefix>/<alias>`", group="Key-value stores"
    )
    PublishReaders: bool = key(
        FLAG,
        False,
        "publish the [readers](../deploy/routing.md#readers) too, and report their changes to `WebhookURL`",
        own=True,
    )
    ConsulAddress: str = key(TEXT, "", "address of Consul, such as `host:8500`", restart=True)
    ConsulScheme: str = key(
        Choice("http", "https", others_mean="http"),
        "http",
        "`http` or `https`; with `https`, the certificate is verified",
        restart=True,
    )
    ConsulAclToken: Secret = key(
        SECRET, NO_SECRET, "ACL token for Consul; empty: `CONSUL_HTTP_TOKEN`", restart=True
    )
    ConsulSSLCAFile: str = key(
        PATH, "", "CA of Consul's certificate; empty: the system's CAs", restart=True, own=True
    )
    ConsulSSLCertFile: str = key(PATH, "", "client certificate for Consul", restart=True, own=True)
    ConsulSSLPrivateKeyFile: str = key(
        PATH, "", "private key for `ConsulSSLCertFile`, if not in that file", restart=True, own=True
    )
    ConsulKVStoreProvider: str = key(
        Choice("consul", "consul-txn", others_mean="consul"),
        "consul",
        "`consul` or `consul-txn`",
        never=_ONE_TRANSACTION,
    )
    ConsulMaxKVsPerTransaction: int = key(
        WholeNumber(-(2**31)), 5, "keys per transaction, 5 to 64", never=_ONE_TRANSACTION
    )
    ConsulCrossDataCenterDistribution: bool = key(FLAG, False, "write to all data centers", restart=True)
    ZkAddress: str = key(
        TEXT, "", "ZooKeeper addresses, as `host:2181,host:2181`; needs `orchestray[zookeeper]`", restart=True
    )
    ZkUser: str = key(
        TEXT, "", "ZooKeeper user; only it may then change the published keys", restart=True, own=True
    )
    ZkPassword: Secret = key(SECRET, NO_SECRET, "password of `ZkUser`", restart=True, own=True)
    EtcdAddress: str = key(
        TEXT, "", "etcd addresses, as `http://host:2379,http://host:2379`", restart=True, own=True
    )
    EtcdUser: str = key(TEXT, "", "etcd user, if authentication is enabled", restart=True, own=True)
    EtcdPassword: Secret = key(SECRET, NO_SECRET, "password of `EtcdUser`", restart=True, own=True)
    EtcdSSLCAFile: str = key(
        PATH, "", "CA of etcd's certificate; empty: the system's CAs", restart=True, own=True
    )
    EtcdSSLCertFile: str = key(PATH, "", "client certificate for etcd", restart=True, own=True)
    EtcdSSLPrivateKeyFile: str = key(
        PATH, "", "private key for `EtcdSSLCertFile`, if not in that file", restart=True, own=True
    )


def _check_endpoints(text: str) -> None:
    for endpoint in text.replace(",", " ").split():
        check_endpoint(endpoint)


def _check_hostgroups(text: str) -> None:
    match = _PAIR.fullmatch(text)
    if match is None or (match[2] and int(match[1]) == int(match[2])):
        raise InvalidValueError(
            'is not a valid hostgroup entry; write "10" (writer) or "10/20" (writer/reader)'
        )


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class ProxyKeys(KeyValueKeys):
    """Keys for HAProxy and ProxySQL. The ProxySQL keys are named as in ProxySQL's fork of orchestrator."""

    ProxySQLAdminAddress: str = key(
        CheckedText(_check_endpoints),
        "",
        "comma-separated ProxySQL admin interfaces, each as `host` or `host:port`",
        group="Proxies",
        own=True,
    )
    ProxySQLAdminPort: int = key(PORT, 6032, "port for addresses that omit one", unit="port", own=True)
    ProxySQLAdminUser: str = key(TEXT, "admin", "user listed in `admin-admin_credentials`", own=True)
    ProxySQLAdminPassword: Secret = key(SECRET, NO_SECRET, "password of `ProxySQLAdminUser`", own=True)
    ProxySQLAdminUseTLS: bool = key(FLAG, False, "use TLS for the admin interfaces", own=True)
    ProxySQLAdminSSLCAFile: str = key(
        PATH, "", "CA that signed the proxies' certificates; empty: they are not verified", own=True
    )
    ProxySQLWriterHostgroup: int = key(
        SIGNED, 0, "hostgroup that routes to the master; 0: none", unit="id", own=True
    )
    ProxySQLReaderHostgroup: int = key(
        SIGNED, 0, "hostgroup to which former masters are moved; 0: none", unit="id", own=True
    )
    ProxySQLHostgroups: tuple[str, ...] = key(
        TextList(_check_hostgroups),
        (),
        "entries of the form `writer` or `writer/reader`, used instead of `ProxySQLWriterHostgroup` and "
        "`ProxySQLReaderHostgroup`; here 0 is a valid hostgroup",
        own=True,
    )
    ProxySQLPreFailoverAction: str = key(
        Choice("offline_soft", "weight_zero", "none", "", others_mean="none"),
        "offline_soft",
        "how to stop new queries to a failed master: `offline_soft`, `weight_zero` or `none`",
        own=True,
    )
    ProxySQLDrainMilliseconds: int = key(
        WholeNumber(0, 5000),
        1000,
        "how long a takeover waits for running transactions while it holds back new writes; 0: writes are "
        "not held back",
        unit="ms",
        own=True,
    )
    HAProxyAgentAddress: str = key(
        CheckedText(check_listen_address),
        "",
        "host and port on which to listen for HAProxy agent checks, written like `ListenAddress`",
        restart=True,
        own=True,
    )
    HAProxyAgentAllowedNetworks: tuple[str, ...] = key(
        TextList(check_network),
        (),
        "the only addresses or networks whose agent checks are answered; empty: all",
        own=True,
    )
    RequireFollowingProxies: bool = key(
        FLAG,
        True,
        "refuse a takeover while clients depend on a proxy whose agent checks have stopped",
        own=True,
    )
    HAProxyHosts: tuple[str, ...] = key(
        TextList(no_check), (), "the hosts whose HAProxy `orchestray setup` configures", own=True
    )
    HAProxyWriterPort: int = key(
        WholeNumber(0, 65531),
        0,
        "HAProxy's port for a cluster's writers, which `orchestray setup` assigns; 0: none",
        unit="port",
        own=True,
    )
