"""The servers of a walk, with what a DBA can do to their hosts: power, network and data directories."""

from __future__ import annotations

import itertools
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.errors import ServerFailedError
from services.sandbox.supervisor import STOPPED_FILE
from services.sandbox.template import copy_template
from tests.chaos.network import Network
from tests.trials.cluster import Cluster
from tests.trials.scenario import MASTER, NODE
from tests.trials.walks import rows
from tests.trials.walks.clients import WalkClients
from tests.trials.walks.evidence import WalkEvidence
from tests.trials.walks.observer import UNREACHABLE, Observer
from tests.trials.walks.procedures import RESTORE
from tests.trials.walks.walk import Kind, Walk

_STRANGER_ID = 1000
_STATIC_ROWS = 20
_ABANDONED_SECONDS = 15  # after this, a server that a rebuild hook stopped is started anyway
_STOP_SECONDS = 8


class Site(Cluster):
    """Every server boots read-only. A supervisor restarts any that exits, unless the DBA keeps it down."""

    def __init__(
        self,
        walk: Walk,
        mysqld: Mysqld,
        accounts: Accounts,
        network: Network,
        folder: Path,
        note: Callable[[str], None],
    ) -> None:
        super().__init__(walk.cluster, mysqld, accounts, network, folder)
        self.walk, self.note, self.mysqld = walk, note, mysqld
        self.evidence = WalkEvidence(is_managed=walk.is_managed)
        self.clients = WalkClients(self, writes_unlogged=walk.schema == "binlog filter")
        self.observer = Observer(self, self.clients, self.evidence, note)
        self.down: set[str] = set()
        self.cuts: list[tuple[str, str]] = []
        self.split_off: set[str] = set()
        """The servers that the DBA has taken out of replication, and has yet to set up again."""
        self._backup_rows: frozenset[int] = frozenset()
        self._member_rows: dict[str, frozenset[int]] = {}
        self._server_ids = itertools.count(10)
        self._locks = {name: threading.RLock() for name in walk.cluster.names}
        self._stopped = threading.Event()

    @property
    def node_host(self) -> str:
        return self._host_name(NODE)

    @property
    def strangers(self) -> set[str]:
        return set(self.observer.set_aside)

    @property
    def can_be_rebuilt(self) -> bool:
        return True

    def _host_name(self, name: str) -> str:
        return f"{self.folder.name}{name}"

    def _options(self, name: str) -> dict[str, str | None]:
        options = {
            **super()._options(name),
            "general-log": "ON",
            self.flavour.net_timeout: "4",
            "myisam-recover-options": "FORCE",
        }
        if not self.is_mariadb:  # a clone then takes a few seconds, so that events can fall into it
            options["loose-clone-max-data-bandwidth"] = "25"
        if self.walk.sync_relay_log:
            options["sync-relay-log"] = "1"
        if self.walk.schema == "binlog filter":
            options["binlog-ignore-db"] = rows.UNLOGGED.partition(".")[0]
        return options

    def set_up(self, cleanup: ExitStack) -> None:
        self.start(cleanup)
        master, walk = self[MASTER], self.walk
        master.execute(*rows.create(rows.WRITTEN))
        for table in (rows.WRITTEN, *[rows.MYISAM] * (walk.schema == "MyISAM")):
            static = self.clients.new_rows(_STATIC_ROWS)
            master.execute(*(rows.create(table) if table == rows.MYISAM else ()), rows.insert(table, static))
            self.clients.record(MASTER, static, lossless=self.durability == "lossless")
        self.catch_up(self.servers)
        for name in self.servers:
            self._add_unlogged_table(name)
        if any(step.kind is Kind.RESTORE or step.variant == RESTORE for step in walk.steps):
            self._backup_rows = rows.in_tables(master)
            for name, server in self.servers.items():
                self._snapshot(name, server.folder / "backup")
        if walk.is_managed:
            self.use_one_option_file()
        for part in (self.observer, self.clients):
            cleanup.callback(part.stop)
            part.start()
        threads = [
            threading.Thread(target=self._supervise, args=(name,), daemon=True) for name in self.servers
        ]
        for thread in threads:
            cleanup.callback(thread.join, 70)
            thread.start()
        cleanup.callback(self._stopped.set)

    def _add_unlogged_table(self, name: str) -> None:
        if self.walk.schema == "binlog filter":
            grant = f"GRANT ALL ON {rows.UNLOGGED} TO '{self.accounts.application.user}'@'%'"
            self.as_admin(name, "SET sql_log_bin = 0", *rows.create(rows.UNLOGGED), grant)

    def as_admin(self, name: str, *statements: str) -> None:
        if not self.is_mariadb and self[name].variable("super_read_only") == "1":
            statements = ("SET GLOBAL super_read_only = 0", *statements, "SET GLOBAL super_read_only = 1")
        self[name].execute(*statements)

    # Processes

    def _supervise(self, name: str) -> None:
        while not self._stopped.wait(0.2):
            with self._locks[name]:
                if self[name].is_running or name in self.down or self._is_held_by_hook(name):
                    continue
                self.note(f"the supervisor starts {name}")
                has_started = self._boot(name)
            self._stopped.wait(0 if has_started else 5)

    def _is_held_by_hook(self, name: str) -> bool:
        with suppress(FileNotFoundError):
            return time.time() - (self[name].folder / STOPPED_FILE).stat().st_mtime < _ABANDONED_SECONDS
        return False

    def take_down(self, *names: str, cleanly: bool = False) -> None:
        self.note(f"{'stop' if cleanly else 'kill'} {', '.join(names)}")
        self.down.update(names)
        self.observer.read_states()
        with ExitStack() as locks:
            for name in names:
                locks.enter_context(self._locks[name])
            with self.observer.destroying(*names):  # a restart may drop the relay log
                for name in () if cleanly else names:
                    self[name].signal_kill()
                for name in names:
                    self[name].stop(_STOP_SECONDS)
        self.clients.avoided -= set(names)

    def boot(self, name: str, *, writable: bool = False) -> None:
        with self._locks[name]:
            self.down.discard(name)
            if self[name].is_running or self._is_held_by_hook(name):
                return
            self.note(f"start {name}{' writable' * writable}")
            has_started = self._boot(name, writable=writable)
            # A server that was replaced meanwhile does not become the master by booting writable.
            if has_started and writable and name == self.observer.master and name not in self.strangers:
                with suppress(*UNREACHABLE):
                    if self.state(name).writable:
                        self.observer.promoted(name, "DBA")

    def boot_all(self, names: Iterable[str]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.boot, names))

    def _boot(self, name: str, *, writable: bool = False) -> bool:
        server, observer = self[name], self.observer
        server.options[self.flavour.read_only] = str(int(not writable))
        if not self.walk.is_managed:  # configuration management knows the master
            for option, value in self._source_settings(is_master=name == observer.master).items():
                server.options[self.dialect(option)] = str(value)
        # Behind a partition, a replica that boots lets its source commit again.
        enabled = {name} | (observer.cut_off if name in observer.cut_off else set())
        observer.intervene(*enabled)
        try:
            server.start()
        except ServerFailedError:
            self.note(f"{name} does not start: {server.log_tail(3)}")
            return False
        observer.intervene(*enabled)
        return True

    # Network

    def partition(self, pairs: list[tuple[str, str]]) -> None:
        """Replace the partition. An empty list ends it."""
        self.observer.intervene(*self.observer.cut_off)  # the links return at some point in between
        self.heal(self.cuts)
        self.observer.intervene(*self.observer.cut_off)
        self.cuts = pairs
        self.observer.cut_off = frozenset(name for pair in pairs if NODE in pair for name in pair) - {NODE}
        self.cut(pairs)

    # Data directories. The server must be down.

    def restore(self, name: str, *, keeps_uuid: bool) -> None:
        self.note(f"restore {name} from its {'snapshot' if keeps_uuid else 'backup'}")
        server = self[name]
        with self.observer.destroying(name):
            shutil.rmtree(server.data_directory)
            _copy(server.folder / "backup", server.data_directory)
            self.observer.replaced_data(name, self._backup_rows)
        if not keeps_uuid:
            (server.data_directory / "auto.cnf").unlink(missing_ok=True)
        if name != MASTER and any(promotion.server == name for promotion in self.evidence.promotions):
            self.renumber(name)  # its channel starts at once
        self.split_off.discard(name)

    def renumber(self, name: str) -> int:
        """Choose a new server_id, because a replica would skip the events that it once wrote as a master."""
        server_id = next(self._server_ids)
        self[name].options["server-id"] = str(server_id)
        return server_id

    def install_empty_server(self, name: str) -> None:
        """Leave the server down, with its accounts and nothing else."""
        self.note(f"install an empty server as {name}")
        with self.observer.destroying(name):
            shutil.rmtree(self[name].data_directory)
            self.observer.replaced_data(name, frozenset())
            self._install(name)

    def install_stranger(self, name: str) -> None:
        """Give the address to a server with other data. The member keeps its data, and stays down."""
        self.note(f"a stranger takes the address of {name}")
        server, observer = self[name], self.observer
        observer.set_aside[name] = observer.copies([name])
        self._member_rows[name] = observer.table_rows([name])
        server.data_directory.rename(server.folder / "member")
        observer.replaced_data(name, frozenset())
        server.options["server-id"] = str(int(server.options["server-id"]) + _STRANGER_ID)
        own = self.clients.new_rows(_STATIC_ROWS)
        self._install(name, *rows.create(rows.FOREIGN), rows.insert(rows.FOREIGN, own))
        observer.replaced_data(name, frozenset(own))

    def remove_stranger(self, name: str) -> None:
        self.note(f"{name} gets its address back")
        server, observer = self[name], self.observer
        with observer.destroying(name):
            shutil.rmtree(server.data_directory)
            (server.folder / "member").rename(server.data_directory)
            observer.replaced_data(name, self._member_rows.pop(name))
            del observer.set_aside[name]
        self.clients.barred.discard(name)
        server.options["server-id"] = str(int(server.options["server-id"]) - _STRANGER_ID)

    def copy_from(self, donor: str, name: str) -> None:
        """Replace the data by a snapshot of the donor's volume, and start the server without a channel."""
        self.note(f"copy {donor} to {name}")
        server, copied = self[name], self.observer.table_rows([donor])
        with self.observer.destroying(name):
            shutil.rmtree(server.data_directory)
            self._snapshot(donor, server.data_directory)
            self.observer.replaced_data(name, copied)
        for own in ("auto.cnf", "mysqld-auto.cnf", "master.info"):
            (server.data_directory / own).unlink(missing_ok=True)
        self.boot(name)

    def _snapshot(self, name: str, target: Path) -> None:
        server = self[name]
        server.pause()
        try:
            _copy(server.data_directory, target)
        finally:
            server.resume()

    def _install(self, name: str, *statements: str) -> None:
        server = self[name]
        copy_template(self.mysqld, server.data_directory)
        self.clients.barred.add(name)
        options = server.options
        server.options = options | {
            "skip-networking": None,
            self.flavour.read_only: "0",
            self.dialect("rpl-semi-sync-source-enabled"): "0",
        }
        try:
            self._first_start(name)
            self._add_unlogged_table(name)
            self.as_admin(name, *statements)
        finally:
            server.kill()
            server.options = options
            if name not in self.strangers:
                self.clients.barred.discard(name)


def _copy(source: Path, target: Path) -> None:
    subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True, timeout=60)
