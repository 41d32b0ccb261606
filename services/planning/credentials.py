"""The configuration that names the replication account."""

from __future__ import annotations

import json
from collections.abc import Iterable

from services.model.instance import Instance

CREDENTIALS_TABLE = "meta.replication"
CREDENTIALS_QUERY = f"SELECT user, password FROM {CREDENTIALS_TABLE}"  # noqa: S608
"""A ``ReplicationCredentialsQuery`` whose password ``orchestray setup`` moves to the node's secrets."""


def replication_user(servers: Iterable[Instance]) -> str:
    return next(filter(None, (server.replication_user for server in servers)), "USER")


def account_keys(user: str) -> dict[str, str]:
    return {"ReplicationUser": user, "ReplicationPassword": "PASSWORD"}


def credentials_fix(servers: Iterable[Instance]) -> str:
    keys = json.dumps(account_keys(replication_user(servers)))[1:-1]
    return (
        f"with the replication account's login filled in, add {keys} to this cluster's ClusterSettings and "
        "reload the node; or set ReplicationCredentialsQuery"
    )
