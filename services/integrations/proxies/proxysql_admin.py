"""A client for ProxySQL's admin interface, which runs one SQLite statement at a time over the MySQL protocol.

Changes are made in ``mysql_servers`` and take effect atomically when that table is loaded to runtime.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from services.config import Settings
from services.integrations.proxies.hostgroups import Hostgroups, ServerRow, configured_rows
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, Row, TlsFiles
from services.mysql.errors import TLS_FAILED, ConnectError, LostError, MySQLError, StatementError
from services.mysql.protocol.server_socket import ThreadPools
from services.mysql.protocol.session_state import CHARSET_ONLY

_CALL_SECONDS = 2.0
_MONITORS = ("replication", "group_replication", "galera", "aws_aurora")
_PLACE = "hostgroup_id || ':' || hostname || ':' || port"
_COLUMNS = ("hostgroup_id", "hostname", "port", "status", "weight", "comment")


class ProxySQLError(Exception):
    """An admin call failed. The message is worded to follow the name of the proxy."""


@dataclass(frozen=True, slots=True)
class MonitoredHostgroups:
    tables: Mapping[int, str]
    """Maps each monitored hostgroup to the table that configures it."""
    pairs: Mapping[int, Hostgroups]
    """The hostgroup pairs that follow ``read_only``, keyed by writer hostgroup."""
    group_writers: frozenset[int] = frozenset()
    """The writer hostgroups of Galera clusters and replication groups."""


class _ProxyConnection(Connection):
    threads = ThreadPools("proxysql")
    session_setup = CHARSET_ONLY


class ProxySQLAdmin:
    """A persistent admin connection, not for concurrent use. Calls have a timeout and raise ProxySQLError."""

    def __init__(self, address: InstanceKey, settings: Callable[[], Settings]) -> None:
        self.name = f"ProxySQL {address}"
        self._address, self._settings = address, settings
        self._connection: Connection | None = None

    async def servers(self, table: str = "runtime_mysql_servers") -> list[ServerRow]:
        """Read the rows of a server table, by default those currently in effect."""
        rows = await self._run(f"SELECT * FROM {table}")
        try:
            return [_parse_server_row(row) for row in rows]
        except KeyError, TypeError, ValueError:
            raise ProxySQLError(f"has unknown columns in {table}: is this ProxySQL?") from None

    async def configured(self, monitored: MonitoredHostgroups) -> list[ServerRow]:
        runtime, memory = await self.servers(), await self.servers("mysql_servers")
        return configured_rows(runtime, memory, monitored.group_writers)

    async def monitored_hostgroups(self) -> MonitoredHostgroups:
        tables: dict[int, str] = {}
        pairs: dict[int, Hostgroups] = {}
        group_writers: set[int] = set()
        for table in (f"mysql_{kind}_hostgroups" for kind in _MONITORS):
            for row in await self._run(f"SELECT * FROM runtime_{table}", may_be_missing=True):
                if str(row.get("active", 1)) != "0":
                    tables |= {
                        int(value): table for name, value in row.items() if name.endswith("_hostgroup")
                    }
                    group_writers |= {int(row["writer_hostgroup"])} if "offline_hostgroup" in row else set()
                if table == "mysql_replication_hostgroups":
                    writer = int(row["writer_hostgroup"])
                    pairs[writer] = Hostgroups(writer, int(row["reader_hostgroup"]), is_monitored=True)
        return MonitoredHostgroups(tables, pairs, frozenset(group_writers))

    async def variable(self, name: str) -> str:
        """Return the runtime value of a global variable, or "" if it does not exist."""
        sql = f"SELECT variable_value FROM runtime_global_variables WHERE variable_name IN {_sql_list(name)}"
        return next((str(row["variable_value"]) for row in await self._run(sql, may_be_missing=True)), "")

    async def cluster_members(self) -> list[InstanceKey]:
        rows = await self._run("SELECT hostname, port FROM runtime_proxysql_servers", may_be_missing=True)
        return [InstanceKey(str(row["hostname"]), int(row["port"])) for row in rows]

    async def rows_in_use(self) -> set[tuple[int, InstanceKey]]:
        """Return the hostgroup and address of each row that has a connection in use."""
        rows = await self._run(
            "SELECT hostgroup, srv_host, srv_port, ConnUsed FROM stats_mysql_connection_pool"
        )
        return {
            (int(row["hostgroup"]), InstanceKey(str(row["srv_host"]), int(row["srv_port"])))
            for row in rows
            if int(row["ConnUsed"])
        }

    async def prepare(self, rows: Sequence[ServerRow], hostgroups: Collection[int]) -> None:
        """Replace the rows of these hostgroups, including leftovers of earlier attempts, without loading."""
        for statement in _replace_statements(rows, hostgroups):
            await self._run(statement)

    async def load(self) -> None:
        await self._run("LOAD MYSQL SERVERS TO RUNTIME")

    async def reset_spare_writers(self, rows: Sequence[ServerRow]) -> None:
        """Set spare writers ONLINE in the memory again, where SHUNNED means an administrator's choice."""
        if spare := [row for row in rows if row.is_spare]:
            await self._run(f"UPDATE mysql_servers SET status = 'ONLINE' WHERE {_PLACE} IN {_places(spare)}")

    async def save(self) -> None:
        await self._run("SAVE MYSQL SERVERS TO DISK")

    def close(self) -> None:
        if self._connection is not None:
            self._connection.abort()

    async def _run(self, sql: str, *, may_be_missing: bool = False) -> list[Row]:
        if self._settings().ObserveOnly and not sql.startswith("SELECT"):
            raise ProxySQLError("was not updated because ObserveOnly is set")
        reused = True
        try:
            if self._connection is None or self._connection.closed:
                reused = False
                self._connection = await _ProxyConnection.open(
                    self._address, self._login(), timeout=_CALL_SECONDS
                )
            return (await self._connection.query(sql, timeout=_CALL_SECONDS))[0]
        except StatementError as error:
            if may_be_missing and "no such table" in error.text:  # all admin errors share one error number
                return []
            raise ProxySQLError(f"rejected {sql[:40]!r}: {error.text}") from None
        except MySQLError as error:
            if isinstance(error, LostError) and reused and not error.timed_out and sql.startswith("SELECT"):
                return await self._run(sql, may_be_missing=may_be_missing)  # the proxy was restarted
            raise ProxySQLError(_describe_connection_error(error)) from None

    def _login(self) -> Login:
        settings = self._settings()
        tls = TlsFiles(ca=settings.ProxySQLAdminSSLCAFile) if settings.ProxySQLAdminUseTLS else None
        return Login(
            settings.ProxySQLAdminUser,
            settings.ProxySQLAdminPassword.reveal(),
            tls,
            tls_always=True,
            allows_cleartext=settings.AllowCleartextPasswords,
        )


def _describe_connection_error(error: MySQLError) -> str:
    if error.errno == TLS_FAILED:
        return f"is unreachable: {error.text} (ProxySQLAdminSSLCAFile)"
    if isinstance(error, ConnectError) and error.outcome in (CheckOutcome.DENIED, CheckOutcome.REJECTED):
        return (
            f"rejected the login: {error.text}; check ProxySQLAdminUser and ProxySQLAdminPassword "
            "(the admin user can only log in from the proxy's own host)"
        )
    return f"is unreachable: {error.text}"


def _parse_server_row(row: Row) -> ServerRow:
    return ServerRow(
        hostgroup=int(row["hostgroup_id"]),
        key=InstanceKey(str(row["hostname"]), int(row["port"])),
        status=str(row["status"]).upper(),
        weight=int(row["weight"]),
        comment=str(row["comment"] or ""),
        others={
            name: str(value) for name, value in row.items() if name not in _COLUMNS and name.isidentifier()
        },
    )


def _replace_statements(rows: Sequence[ServerRow], hostgroups: Collection[int]) -> Iterator[str]:
    """Yield the REPLACE before the DELETE, so that an interruption cannot leave an empty hostgroup."""
    kept = [row for row in rows if row.hostgroup in hostgroups]
    others = tuple(kept[0].others)
    values = ", ".join(_sql_values(row, others) for row in kept)
    yield f"REPLACE INTO mysql_servers ({', '.join((*_COLUMNS, *others))}) VALUES {values}"
    # An administrator may have set these statuses since the rows were read.
    yield (
        f"DELETE FROM mysql_servers WHERE hostgroup_id IN ({', '.join(map(str, sorted(hostgroups)))}) "
        "AND UPPER(status) NOT IN ('OFFLINE_HARD', 'SHUNNED') "
        f"AND {_PLACE} NOT IN {_places(kept)}"
    )


def _places(rows: Sequence[ServerRow]) -> str:
    return _sql_list(*(f"{row.hostgroup}:{row.key.hostname}:{row.key.port}" for row in rows))


def _sql_values(row: ServerRow, others: Sequence[str]) -> str:
    named = (row.hostgroup, row.key.hostname, row.key.port, row.status, row.weight, row.comment)
    return _sql_list(*named, *(row.others[name] for name in others))


def _sql_list(*values: object) -> str:
    """Format the values as an SQL list of strings, which SQLite converts for numeric columns.

    SQLite's only escape sequence is the doubled quote.
    """
    return "('" + "', '".join(str(value).replace("'", "''") for value in values) + "')"
