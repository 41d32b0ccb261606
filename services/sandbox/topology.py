"""Sets up a replication topology: a master, its replicas, and optional replicas of the last replica.

The setup is a typical one, with GTID, a writable master and read-only replicas (``super_read_only`` on
MySQL). Replica-side semi-sync is enabled on all servers, and source-side semi-sync only on the master. The
settings are also written to each ``my.cnf``, so they survive a crash and restart.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from services.model.keys import InstanceKey
from services.sandbox.accounts import SCHEMA, Accounts, account_statements
from services.sandbox.binaries import Mysqld
from services.sandbox.errors import ReplicationFailedError, SandboxError
from services.sandbox.flavours import MARIADB
from services.sandbox.server import MySQLServer, Options

LONGEST_TOPOLOGY_FOLDER = 84
"""The maximum length in bytes of a topology's directory path, leaving room for each server's socket."""

REPLICATION_SECONDS = 60.0
_MAX_SERVERS = 16
_RANDOM_SUFFIX_LENGTH = 10


@dataclass(frozen=True, slots=True)
class TopologySpec:
    """The layout of a topology: ``replicas`` replicate from the master, ``below_last`` from the last replica.

    ``semi_sync="lossless"`` means AFTER_SYNC with one acknowledgement and no timeout. ``options`` are added
    to every ``my.cnf``. ``replica_net_timeout`` is in seconds; None keeps the server's default of 60.
    With ``self_healing``, every server boots read-only and without semi-sync, for a ``DurabilityPolicy``.
    """

    replicas: int = 3
    below_last: int = 0
    semi_sync: Literal["lossless"] | None = None
    replica_net_timeout: int | None = None
    options: Mapping[str, str | None] = field(default_factory=dict)
    self_healing: bool = False

    def __post_init__(self) -> None:
        if self.replicas < 0 or self.below_last < 0 or self.servers > _MAX_SERVERS:
            raise SandboxError(f"cannot create {self.servers} servers: a sandbox has 1 to {_MAX_SERVERS}")
        if not self.replicas and (self.below_last or self.semi_sync):
            raise SandboxError("semi-sync and an intermediate master each need at least one replica")

    @property
    def servers(self) -> int:
        return 1 + self.replicas + self.below_last


class MySQLTopology:
    """A set of replicating servers in subdirectories of ``folder``, created by ``start``.

    ``master``, ``replicas`` and ``below`` reflect the initial setup, not later topology changes.
    """

    def __init__(self, mysqld: Mysqld, folder: Path, spec: TopologySpec, *, die_with_parent: bool) -> None:
        self.folder = folder
        self.spec = spec
        self.flavour = mysqld.flavour
        self.accounts = Accounts.random()
        self.master: MySQLServer
        self.replicas: tuple[MySQLServer, ...] = ()
        self.below: tuple[MySQLServer, ...] = ()
        self._mysqld = mysqld
        self._die_with_parent = die_with_parent
        self._made: list[MySQLServer] = []
        self._making = threading.Lock()

    @property
    def servers(self) -> tuple[MySQLServer, ...]:
        """All servers, starting with the master."""
        return (self.master, *self.replicas, *self.below)

    @property
    def account_query(self) -> str:
        """The value for ``ReplicationCredentialsQuery``."""
        return (MARIADB if self.spec.self_healing else self.flavour).account_query

    def links(self) -> list[tuple[MySQLServer, MySQLServer | None]]:
        """Return each server with its initial replication source (None for the master)."""
        direct = [(replica, self.master) for replica in self.replicas]
        return [(self.master, None), *direct, *((leaf, self.replicas[-1]) for leaf in self.below)]

    def server(self, key: InstanceKey) -> MySQLServer:
        """Return the server with this instance key. Raises KeyError."""
        return {server.key: server for server in self.servers}[key]

    def start(self) -> MySQLTopology:
        """Create and start all servers in parallel, and wait until every replica has caught up.

        Raises ServerFailedError or ReplicationFailedError. A failed or interrupted start is cleaned up.
        """
        try:
            names = ["master", *(f"replica{n}" for n in range(1, self.spec.servers))]
            servers = _map_in_parallel(self._make, names)
            self.master, direct = servers[0], 1 + self.spec.replicas
            self.replicas, self.below = tuple(servers[1:direct]), tuple(servers[direct:])
            _map_in_parallel(lambda link: self._replicate(*link), self.links())
            self._await_replication()
        except BaseException:
            self.stop()
            raise
        return self

    def stop(self) -> None:
        """Kill all servers and remove the directory. The disposable data needs no clean shutdown."""
        with self._making:
            servers = list(self._made)
        for server in servers:
            server.signal_kill()
        for server in servers:
            server.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def abandon(self) -> None:
        """Give up ownership of the servers, so that they keep running after this process exits."""
        for server in self._made:
            server.abandon()

    def error_logs(self) -> str:
        """Return the last lines of every server's error log, for a failure report."""
        return "\n".join(
            f"--- {server.folder.name} {server.key}\n{server.log_tail()}" for server in self._made
        )

    # ---- internals

    def _new_server(self, name: str, options: Options) -> MySQLServer:
        return MySQLServer(self._mysqld, self.folder / name, options, die_with_parent=self._die_with_parent)

    def _make(self, name: str) -> MySQLServer:
        server = self._new_server(name, self._options(is_master=name == "master"))
        with self._making:
            self._made.append(server)
        server.start()
        grants, table = self.flavour.grants, self.flavour.account_table
        if self.spec.self_healing:  # the last server of a pair has no replica to copy the account from
            grants, table = (*grants, *self.flavour.healing_grants), MARIADB.account_table
            server.options[self.flavour.read_only] = "ON"
            server.write_configuration()
        server.execute(*account_statements(self.accounts, grants, self.flavour.reads, table=table))
        return server

    def _options(self, *, is_master: bool) -> dict[str, str | None]:
        options: dict[str, str | None] = {}
        if self.spec.replica_net_timeout is not None:
            options[self.flavour.net_timeout] = str(self.spec.replica_net_timeout)
        if self.spec.semi_sync == "lossless":
            options |= {**self.flavour.semi_sync, self.flavour.semi_sync_source: "ON" if is_master else "OFF"}
        if self.spec.self_healing:
            options |= self.flavour.healing_settings
        return options | dict(self.spec.options)

    def _replicate(self, replica: MySQLServer, source: MySQLServer | None) -> None:
        if source is None:
            return
        account = self.accounts.replication
        replica.execute(
            self.flavour.change_source.format(
                host=source.host, port=source.port, user=account.user, password=account.password
            ),
            self.flavour.start_replica,
            f"SET GLOBAL {self.flavour.read_only.replace('-', '_')} = ON",
        )
        replica.options[self.flavour.read_only] = "ON"
        replica.write_configuration()

    def _await_replication(self) -> None:
        """Wait for the semi-sync replicas to connect, then for a first transaction to reach every replica."""
        deadline = time.monotonic() + REPLICATION_SECONDS
        if self.spec.semi_sync:
            wanted = str(len(self.replicas))
            self._wait_until(
                lambda: self.master.status(self.flavour.semi_sync_clients) == wanted,
                deadline,
                f"the master does not have all {wanted} semi-sync replicas",
            )
        self.master.execute(f"CREATE DATABASE {SCHEMA}")
        variable = self.flavour.executed
        executed = self.master.variable(variable)
        self._wait_until(
            lambda: all(server.variable(variable) == executed for server in self.servers),
            deadline,
            f"not every replica has executed {executed}",
        )

    def _wait_until(self, condition: Callable[[], bool], deadline: float, failure: str) -> None:
        while not condition():
            if time.monotonic() > deadline:
                raise ReplicationFailedError(f"{failure} after {REPLICATION_SECONDS} s\n{self.error_logs()}")
            time.sleep(0.02)


def new_folder(prefix: str) -> Path:
    """Create a private directory for servers in TMPDIR, or in /tmp if TMPDIR is too long for socket paths."""
    wanted = tempfile.gettempdir()
    short_enough = len(os.fsencode(wanted)) + len(prefix) + _RANDOM_SUFFIX_LENGTH < LONGEST_TOPOLOGY_FOLDER
    return Path(tempfile.mkdtemp(prefix=prefix, dir=wanted if short_enough else "/tmp"))  # noqa: S108


def _map_in_parallel[T, R](work: Callable[[T], R], items: Iterable[T]) -> list[R]:
    with ThreadPoolExecutor(max_workers=_MAX_SERVERS, thread_name_prefix="sandbox") as pool:
        return list(pool.map(work, items))
