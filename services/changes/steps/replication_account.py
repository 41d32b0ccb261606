"""The account and the options for a new replication channel."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from services.mysql.errors import StatementError, secret_statement
from services.mysql.literals import quoted_text
from services.mysql.protocol.column_values import decoded_values
from services.mysql.session import FencedSession

NO_ACCOUNT = (
    "the replication account is unknown: let orchestray's account read it on {source} (GRANT SELECT "
    "ON mysql.slave_master_info; MySQL 5.7 fills that table only with master_info_repository = TABLE), or "
    "set ReplicationUser and ReplicationPassword, which MariaDB always needs"
)


@dataclass(frozen=True, slots=True)
class ReplicationAccount:
    """Credentials, in the column order of ``ReplicationCredentialsQuery``. Paths are local to the replica."""

    user: str
    password: str = field(repr=False)
    ca: str = ""
    certificate: str = ""
    private_key: str = ""

    @property
    def options(self) -> dict[str, str]:
        paths = {"SSL_CA": self.ca, "SSL_CERT": self.certificate, "SSL_KEY": self.private_key}
        tls = {name: quoted_text(path) for name, path in paths.items() if path}
        login = {"USER": quoted_text(self.user), "PASSWORD": quoted_text(self.password)}
        return {"SSL": "1", **tls, **login} if tls else login


@dataclass(frozen=True, slots=True)
class ChannelTemplate:
    """A copy of a channel's settings that outlives the channel. It is journalled without the account."""

    name: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    account: ReplicationAccount | None = None


async def read_account(session: FencedSession, query: str = "") -> ReplicationAccount | None:
    """Read the account with which a replica connects to its source. Return None if it cannot be read.

    Without ``query``, the account is read from mysql.slave_master_info, which MariaDB does not have.
    """
    if not (query or session.dialect.stored_credentials_query):
        return None
    session.require_privacy()
    if query:
        with secret_statement():
            rows = await session.read_user_query(query)
        values = [str(value or "") for value in decoded_values(rows[0])] if rows else []
        return ReplicationAccount(*values[:5]) if len(values) > 1 and values[0] else None
    try:
        rows = await session.read(session.dialect.stored_credentials_query)
    except StatementError:  # no SELECT privilege on the table
        return None
    return (
        ReplicationAccount(str(rows[0]["user"]), str(rows[0]["password"]))
        if rows and rows[0]["user"]
        else None
    )
