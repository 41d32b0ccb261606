"""Interprets the rows of the process list, for MySQL and MariaDB alike."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from services.model.commit_wait import WAITING_STATES, WaitCause
from services.model.plurals import name_list
from services.mysql.connection import Row

PROCESS_LIST = "SHOW PROCESSLIST"
"""Avoids information_schema.processlist, which can crash MariaDB (see ``Dialect.dump_threads``)."""
FULL_PROCESS_LIST = "SHOW FULL PROCESSLIST"
"""Shows more than the first 100 characters of each statement."""
OWN_USER = "SELECT SUBSTRING_INDEX(USER(), '@', 1) AS user"
LOCK_WAIT = re.compile(r"Waiting for .*\block\b")
_READ_LOCK_STATES = ("Waiting for global read lock", "Waiting for commit lock", "Waiting for backup lock")
_NOT_APPLYING = re.compile(
    r"$|waiting|\w+ has read all|user lock"  # idle, delayed or blocked
    r"|(re)?connecting|checking \w+ version|registering|requesting|queueing",  # an IO thread
    re.IGNORECASE,
)


class Process(NamedTuple):
    """A client's connection or one of the server's own threads. A column that was not selected is empty."""

    id: int = 0
    user: str = ""
    host: str = ""
    database: str = ""
    command: str = ""
    seconds: int = 0
    state: str = ""
    statement: str = ""
    """It may contain secrets, so it must not be shown."""

    @property
    def account(self) -> str:
        return f"{self.user}@{self.host}"

    @property
    def label(self) -> str:
        return f"{self.id} ({self.account})"

    @property
    def origin(self) -> str:
        """Return the client's host without its port."""
        return self.host.rsplit(":", 1)[0]

    @property
    def is_system(self) -> bool:
        return self.user == "system user"

    @property
    def is_scheduler(self) -> bool:
        return self.user == "event_scheduler"

    @property
    def is_dump_thread(self) -> bool:
        return self.command.startswith("Binlog Dump")

    @property
    def is_logging_in(self) -> bool:
        return self.user == "unauthenticated user"

    @property
    def is_client(self) -> bool:
        """Return whether it has logged in to run statements."""
        return not (self.is_system or self.is_scheduler or self.is_dump_thread or self.is_logging_in)

    @property
    def shows_killed(self) -> bool:
        """Return whether it is marked as killed. On MariaDB it may still be connected: see `is_idle`."""
        return self.command == "Killed"

    @property
    def is_idle(self) -> bool:
        """After KILL QUERY, MariaDB shows an idle connection as killed until its next statement."""
        return self.command == "Sleep" or (self.shows_killed and not self.state)

    @property
    def is_running(self) -> bool:
        """An applier with a PRIVILEGE_CHECKS_USER looks like a client in a query, but has no statement."""
        return self.command == "Execute" or (self.command == "Query" and bool(self.statement))

    @property
    def commit_wait(self) -> WaitCause | None:
        return WAITING_STATES.get(self.state.lower())

    @property
    def waits_for_lock(self) -> bool:
        """Return whether it waits for a lock of the server. Only InnoDB shows waits for row locks."""
        return bool(LOCK_WAIT.match(self.state))

    @property
    def waits_for_read_lock(self) -> bool:
        """Return whether it waits for a global read lock or a backup lock."""
        return self.state in _READ_LOCK_STATES

    @property
    def is_stopping_replication(self) -> bool:
        """Return whether it runs a STOP REPLICA that waits for a thread to exit."""
        return self.state.startswith("Killing ")

    @property
    def is_mariadb_receiver(self) -> bool:
        return self.command == "Slave_IO"

    @property
    def is_applying(self) -> bool:
        """Return whether a replication thread is applying an event, as far as its state shows."""
        return not _NOT_APPLYING.match(self.state)

    def is_applier(self, *, mariadb: bool) -> bool:
        if mariadb:  # one that was started under a global read lock has no command of its own yet
            is_starting = self.is_system and self.waits_for_read_lock
            return is_starting or self.command in ("Slave_SQL", "Slave_worker")
        return self.is_system and self.command in ("Connect", "Query") and "wsrep" not in self.state

    def may_hold_lock(self, own_user: str) -> bool:
        """Return whether it is another program's connection, which keeps its locks while it is idle."""
        return self.is_client and self.user != own_user and (self.is_idle or self.is_running)


def parse_processes(rows: Iterable[Row]) -> list[Process]:
    return [
        Process(
            id=int(row.get("Id") or 0),
            user=str(row.get("User") or ""),
            host=str(row.get("Host") or ""),
            database=str(row.get("db") or ""),
            command=str(row.get("Command") or ""),
            seconds=int(row.get("Time") or 0),
            state=str(row.get("State") or ""),
            statement=str(row.get("Info") or ""),
        )
        for row in rows
    ]


def name_sessions(sessions: Sequence[Process]) -> str:
    names = name_list([session.label for session in sessions])
    return f"the sessions {names}" if sessions[1:] else f"session {names}"
