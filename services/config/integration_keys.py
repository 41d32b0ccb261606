"""Keys for key-value stores and proxies."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

import re
from dataclasses import dataclass

from services.config.addresses import check_endpoint, check_listen_address
from services.config.errors import UnfitValueError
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
    Texts,
    Whole,
)
from services.config.recovery_keys import RecoveryKeys
from services.config.values import Secret

__all__ = ["OF_THE_FORK", "ProxyKeys"]

OF_THE_FORK = frozenset(
    {"ProxySQLAdminPort", "ProxySQLWriterHostgroup", "ProxySQLReaderHostgroup", "ProxySQLPreFailoverAction"}
)
"""Files in use have them, so a doubtful value is a warning, as for orchestrator's keys."""

_PAIR = re.compile(r"([0-9]{1,9})(?:/([0-9]{1,9}))?")
_ONE_TRANSACTION = "the pairs of a cluster are always written in one transaction"


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class KeyValueKeys(RecoveryKeys):
    """Consul, etcd and ZooKeeper."""

    KVClusterMasterPrefix: str = key(
        TEXT, "mysql/master", "a cluster's key is `<prefix>/<alias>`", group="Key-value stores"
    )
    ConsulAddress: str = key(TEXT, "", "address of Consul, `host:8500`", restart=True)
    ConsulScheme: str = key(
        Choice("http", "https", others_mean="http"),
        "http",
        "`http` or `https`, whose certificate is verified",
        restart=True,
    )
    ConsulAclToken: Secret = key(
        SECRET, NO_SECRET, "token for Consul; empty: `CONSUL_HTTP_TOKEN`", restart=True
    )
    ConsulSSLCAFile: str = key(
        PATH, "", "CA of Consul's certificate; empty: the host's CAs", restart=True, own=True
    )
    ConsulSSLCertFile: str = key(PATH, "", "client certificate for Consul", restart=True, own=True)
    ConsulSSLPrivateKeyFile: str = key(
        PATH, "", "its private key, if that is in another file", restart=True, own=True
    )
    ConsulKVStoreProvider: str = key(
        Choice("consul", "consul-txn", others_mean="consul"),
        "consul",
        "`consul` or `consul-txn`",
        never=_ONE_TRANSACTION,
    )
    ConsulMaxKVsPerTransaction: int = key(Whole(-(2**31)), 5, "5 to 64", never=_ONE_TRANSACTION)
    ConsulCrossDataCenterDistribution: bool = key(
        FLAG, False, "write to all data centres of Consul", restart=True
    )
    ZkAddress: str = key(
        TEXT, "", "addresses of ZooKeeper, `host:2181,host:2181`; needs `orchestray[zookeeper]`", restart=True
    )
    EtcdAddress: str = key(
        TEXT, "", "addresses of etcd, `http://host:2379,http://host:2379`", restart=True, own=True
    )
    EtcdUser: str = key(TEXT, "", "user at etcd, if it wants one", restart=True, own=True)
    EtcdPassword: Secret = key(SECRET, NO_SECRET, "password of `EtcdUser`", restart=True, own=True)
    EtcdSSLCAFile: str = key(
        PATH, "", "CA of etcd's certificate; empty: the host's CAs", restart=True, own=True
    )
    EtcdSSLCertFile: str = key(PATH, "", "client certificate for etcd", restart=True, own=True)
    EtcdSSLPrivateKeyFile: str = key(
        PATH, "", "its private key, if that is in another file", restart=True, own=True
    )


def _check_endpoints(text: str) -> None:
    for one in text.replace(",", " ").split():
        check_endpoint(one)


def _check_hostgroups(text: str) -> None:
    found = _PAIR.fullmatch(text)
    if found is None or (found[2] and int(found[1]) == int(found[2])):
        raise UnfitValueError(
            'names no hostgroups; write "10" for a writer\'s, or "10/20" with its readers\''
        )


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class ProxyKeys(KeyValueKeys):
    """ProxySQL, under the names that its fork of orchestrator has, and HAProxy."""

    ProxySQLAdminAddress: str = key(
        CheckedText(_check_endpoints),
        "",
        "admin interfaces of ProxySQL: `host` or `host:port`, several with commas",
        group="Proxies",
        own=True,
    )
    ProxySQLAdminPort: int = key(PORT, 6032, "port of those that have none", unit="port", own=True)
    ProxySQLAdminUser: str = key(TEXT, "admin", "one of `admin-admin_credentials`", own=True)
    ProxySQLAdminPassword: Secret = key(SECRET, NO_SECRET, "its password", own=True)
    ProxySQLAdminUseTLS: bool = key(FLAG, False, "use TLS", own=True)
    ProxySQLAdminSSLCAFile: str = key(
        PATH, "", "CA that signed the proxies' certificates; empty: any is accepted", own=True
    )
    ProxySQLWriterHostgroup: int = key(
        SIGNED, 0, "hostgroup that leads to the master; 0: none", unit="id", own=True
    )
    ProxySQLReaderHostgroup: int = key(
        SIGNED, 0, "hostgroup that gets former masters; 0: none", unit="id", own=True
    )
    ProxySQLHostgroups: tuple[str, ...] = key(
        Texts(_check_hostgroups),
        (),
        "in place of these two, several of `writer` or `writer/reader`; here 0 is a hostgroup",
        own=True,
    )
    ProxySQLPreFailoverAction: str = key(
        Choice("offline_soft", "weight_zero", "none", "", others_mean="none"),
        "offline_soft",
        "keeps new work from a failed master: `offline_soft`, `weight_zero` or `none`",
        own=True,
    )
    ProxySQLDrainMilliseconds: int = key(
        Whole(0, 5000),
        1000,
        "a takeover holds writers, and waits so long for running transactions; 0: it holds none",
        unit="ms",
        own=True,
    )
    HAProxyAgentAddress: str = key(
        CheckedText(check_listen_address),
        "",
        "host and port at which HAProxy's agent checks are answered",
        restart=True,
        own=True,
    )
