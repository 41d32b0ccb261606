"""Keys of the stores to which masters are published."""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass

from services.config.keys import key
from services.config.kinds import FLAG, NO_SECRET, PATH, SECRET, TEXT, Choice, Whole
from services.config.recovery_keys import RecoveryKeys
from services.config.values import Secret

__all__ = ["KeyValueKeys"]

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
