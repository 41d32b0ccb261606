"""The admin interface of one ProxySQL: MySQL's protocol in front of SQLite, one statement at a time.

Changes are made in ``mysql_servers``, and take effect all at once when that is loaded to the runtime.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace

from services.config import Settings
from services.mysql.connection import Connection, Login, Row, TlsFiles
from services.mysql.errors import ConnectError, LostError, MySQLError, StatementError
from services.mysql.server_socket import Threads
from services.proxies.hostgroups import ONLINE, ServerRow
from services.topology.instance import CheckOutcome
from services.topology.keys import InstanceKey

__all__ = ["ProxySQLAdmin", "ProxySQLError"]

_CALL_SECONDS = 2.0
_MONITORS = ("replication", "group_replication", "galera", "aws_aurora")
_NAMED = ("hostgroup_id", "hostname", "port", "status", "weight", "comment")


class ProxySQLError(Exception):
    """The text says what failed, and follows the proxy's name."""


class _ProxyConnection(Connection):
    threads = Threads("proxysql")


class ProxySQLAdmin:
    """Keeps its connection; not for concurrent use. Calls are bounded in time and raise ProxySQLError."""

    def __init__(self, address: InstanceKey, settings: Callable[[], Settings]) -> None:
        self.name = f"ProxySQL {address}"
        self._address, self._settings = address, settings
        self._connection: Connection | None = None

    async def servers(self) -> list[ServerRow]:
        """What is in force."""
        rows = await self._run("SELECT * FROM runtime_mysql_servers")
        try:
            return [_server_of(row) for row in rows]
        except (KeyError, TypeError, ValueError):
            raise ProxySQLError("has unknown columns in runtime_mysql_servers: is this ProxySQL?") from None

    async def configured(self) -> list[ServerRow]:
        """The same as somebody has set it: shunning is the proxy's own, and deleted rows linger."""
        kept = (row for row in await self.servers() if row.status != "OFFLINE_HARD")
        return [replace(row, status=ONLINE) if row.status.startswith("SHUNNED") else row for row in kept]

    async def monitored(self) -> dict[int, str]:
        """Hostgroups between which ProxySQL moves servers itself, each with the table that says so."""
        found: dict[int, str] = {}
        for table in (f"mysql_{kind}_hostgroups" for kind in _MONITORS):
            for row in await self._run(f"SELECT * FROM runtime_{table}", may_be_missing=True):
                if str(row.get("active", 1)) != "0":
                    found |= {int(value): table for name, value in row.items() if name.endswith("_hostgroup")}
        return found

    async def connections_in_use(self, hostgroups: Collection[int]) -> int:
        rows = await self._run("SELECT hostgroup, ConnUsed FROM stats_mysql_connection_pool")
        return sum(int(row["ConnUsed"]) for row in rows if int(row["hostgroup"]) in hostgroups)

    async def prepare(
        self, rows: Sequence[ServerRow], hostgroups: Collection[int], *, monitors: bool
    ) -> None:
        """Have these hostgroups as in ``rows``, whatever an earlier attempt has left; not in force yet."""
        if monitors:  # loading would undo what its monitor has moved in other hostgroups
            await self._run("SAVE MYSQL SERVERS FROM RUNTIME")
        for statement in _replacing(rows, hostgroups):
            await self._run(statement)

    async def load(self) -> None:
        await self._run("LOAD MYSQL SERVERS TO RUNTIME")

    async def save(self) -> None:
        await self._run("SAVE MYSQL SERVERS TO DISK")

    def close(self) -> None:
        if self._connection is not None:
            self._connection.abort()

    async def _run(self, sql: str, *, may_be_missing: bool = False) -> list[Row]:
        is_kept = True
        try:
            if self._connection is None or self._connection.closed:
                is_kept = False
                self._connection = await _ProxyConnection.open(
                    self._address, self._login(), timeout=_CALL_SECONDS
                )
            return (await self._connection.query(sql, timeout=_CALL_SECONDS))[0]
        except StatementError as error:
            if may_be_missing and "no such table" in error.text:  # all of its errors have one number
                return []
            raise ProxySQLError(f"refused {sql[:40]!r}: {error.text}") from None
        except MySQLError as error:
            if isinstance(error, LostError) and is_kept and not error.timed_out and sql.startswith("SELECT"):
                return await self._run(sql, may_be_missing=may_be_missing)  # it was restarted
            raise ProxySQLError(_why_not_reached(error)) from None
        except OSError as error:
            raise ProxySQLError(f"is not reached: {error} (ProxySQLAdminSSLCAFile)") from None

    def _login(self) -> Login:
        settings = self._settings()
        tls = TlsFiles(ca=settings.ProxySQLAdminSSLCAFile) if settings.ProxySQLAdminUseTLS else None
        return Login(
            settings.ProxySQLAdminUser, settings.ProxySQLAdminPassword.reveal(), tls, tls_always=True
        )


def _why_not_reached(error: MySQLError) -> str:
    if isinstance(error, ConnectError) and error.outcome in (CheckOutcome.DENIED, CheckOutcome.REJECTED):
        return (
            f"refuses the login: {error.text}; check ProxySQLAdminUser and ProxySQLAdminPassword "
            "(the user admin may log in from the proxy's own host only)"
        )
    return f"is not reached: {error.text}"


def _server_of(row: Row) -> ServerRow:
    return ServerRow(
        hostgroup=int(row["hostgroup_id"]),
        key=InstanceKey(str(row["hostname"]), int(row["port"])),
        status=str(row["status"]).upper(),
        weight=int(row["weight"]),
        comment=str(row["comment"] or ""),
        others={
            name: str(value) for name, value in row.items() if name not in _NAMED and name.isidentifier()
        },
    )


def _replacing(rows: Sequence[ServerRow], hostgroups: Collection[int]) -> Iterator[str]:
    """In this order, so that an interruption leaves no hostgroup empty for whoever loads next."""
    kept = [row for row in rows if row.hostgroup in hostgroups]
    columns = ", ".join((*_NAMED, *kept[0].others))
    yield f"REPLACE INTO mysql_servers ({columns}) VALUES {', '.join(map(_values, kept))}"
    # Rows that are OFFLINE_HARD may be missing in the runtime, and are somebody's.
    yield (
        f"DELETE FROM mysql_servers WHERE hostgroup_id IN ({', '.join(map(str, sorted(hostgroups)))}) "
        "AND UPPER(status) <> 'OFFLINE_HARD' AND hostgroup_id || ':' || hostname || ':' || port NOT IN "
        + _quoted(*(f"{row.hostgroup}:{row.key}" for row in kept))
    )


def _values(row: ServerRow) -> str:
    named = (row.hostgroup, row.key.hostname, row.key.port, row.status, row.weight, row.comment)
    return _quoted(*named, *row.others.values())


def _quoted(*values: object) -> str:
    """SQLite knows no escapes but the doubled quote, and converts texts for columns of numbers."""
    return "('" + "', '".join(str(value).replace("'", "''") for value in values) + "')"
