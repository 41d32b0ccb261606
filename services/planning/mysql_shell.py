"""Recognizes a cluster that MySQL Shell manages, whose metadata a change of master would leave behind."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.instance import Instance

_REPLICA_SET_ACCOUNT = "mysql_innodb_rs_"
"""MySQL Shell gives each member such an account. Its metadata schema could be seen only with a grant."""


def shell_warning(master: Instance, replicas: Iterable[Instance]) -> str:
    if not any(replica.replication_user.startswith(_REPLICA_SET_ACCOUNT) for replica in replicas):
        return ""
    return (
        "MySQL Shell manages this cluster as an InnoDB ReplicaSet, so MySQL Router would keep sending writes "
        f"to {master.key} after orchestray had replaced it: change its primary only with MySQL Shell, and "
        "leave it out of RecoverMasterClusterFilters"
    )
