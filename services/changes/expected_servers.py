"""Remembers which server, with which data, a change expects at each address, and checks connections to it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import replace

from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.identity import Identity, identity_name, identity_of, why_other_server
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.mysql.connection import Row
from services.mysql.dialect import Dialect
from services.mysql.errors import ConnectError
from services.planning.step_kinds import StepKind

StoredIdentity = tuple[str, int, str, bool, str]
"""The host, the port, the name, whether it is MariaDB, and the executed GTIDs."""


class OtherServerError(ConnectError):
    """The expected server is gone from its address, which to a change is the same as a closed port."""

    def __init__(self, key: InstanceKey, text: str) -> None:
        super().__init__(key, CheckOutcome.REFUSED, text)


class ExpectedServers:
    def __init__(self) -> None:
        self._identities: dict[InstanceKey, Identity] = {}

    def __contains__(self, key: InstanceKey) -> bool:
        return key in self._identities

    def add(self, servers: Iterable[Instance]) -> None:
        """Expect the servers as they were polled. Nothing current is known of one that was down."""
        for server in servers:
            sampled = (
                "" if server.is_last_check_valid or not server.commit_wait else server.commit_wait.executed
            )
            if sampled:  # waiting commits block MariaDB's polls, so only this would show a RESET MASTER
                self._add(replace(server, executed_gtid_set=sampled, gtid_binlog_state="", gtid_slave_pos=""))
            elif not server.last_check_outcome.is_connection_failure:
                # Only a replica's position is data. On another MariaDB server, a step may overwrite it.
                self._add(server if server.is_replica else replace(server, gtid_slave_pos=""))

    def add_failed(self, master: Instance) -> None:
        """Expect the same server, but not all its data: a crash can remove its last transactions."""
        self._add(replace(master, executed_gtid_set="", gtid_binlog_state="", gtid_slave_pos=""))

    def _add(self, server: Instance) -> None:
        with suppress(GtidSyntaxError):  # the planners report that
            if server.server_id and (identity := identity_of(server)).name:
                self._identities[server.key] = identity

    def has_executed(self, key: InstanceKey, executed: TransactionSet) -> None:
        if key in self._identities:
            self._identities[key] = replace(self._identities[key], executed=executed)

    def before_replacing_data(self, key: InstanceKey, kind: StepKind) -> None:
        """Stop expecting what a step of this kind removes. A copy can also give the server a new UUID."""
        known = self._identities.pop(key, None)
        if known is not None and kind is not StepKind.COPY_DATA:
            self._identities[key] = replace(known, executed=known.executed - known.executed)

    async def check(
        self, key: InstanceKey, dialect: Dialect, read: Callable[[str], Awaitable[list[Row]]]
    ) -> None:
        """Raise OtherServerError unless ``read`` reaches the expected server, or one of its own errors."""
        expected, uuid = self._identities[key], "''" if dialect.mariadb else "@@global.server_uuid"
        (row,) = await read(
            f"SELECT @@global.server_id AS id, {uuid} AS uuid, {dialect.executed} AS executed"
        )
        found = Identity(
            name=identity_name(int(row["id"]), str(row["uuid"])),
            executed=parse_gtids(str(row["executed"] or ""), mariadb=dialect.mariadb),
        )
        if why := why_other_server(expected, found, self._identities.values()):
            raise OtherServerError(key, why)

    def stored(self, keys: Iterable[InstanceKey]) -> list[StoredIdentity]:
        """Return the identities of these servers for the journal."""
        known = {key: self._identities[key] for key in keys if key in self._identities}
        return [
            (key.hostname, key.port, one.name, isinstance(one.executed, MariadbGtidSet), str(one.executed))
            for key, one in known.items()
        ]

    def restore(self, rows: Iterable[StoredIdentity]) -> None:
        for host, port, name, is_mariadb, executed in rows:
            identity = Identity(name=name, executed=parse_gtids(executed, mariadb=is_mariadb))
            self._identities[InstanceKey(host, port)] = identity
