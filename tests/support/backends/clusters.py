"""The common base of three-server Galera and Group Replication clusters, on loopback ports."""

from __future__ import annotations

import contextlib
import os
import shutil
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path

from services.sandbox.binaries import Mysqld
from services.sandbox.processes import Child, spawn
from services.sandbox.server import Options
from services.store.backend import MySQLBackend
from tests.support.backends.stores import backend_on
from tests.support.folders import short_directory
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until

SIZE = 3
JOIN_SECONDS = 60
_CLOCK_FILE = "clock"
LIBFAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


@dataclass(frozen=True, slots=True)
class _MysqldWithEnvironment(Mysqld):
    environment: Mapping[str, str] = field(default_factory=dict)
    own_clock: bool = False

    def spawn(self, arguments: Sequence[str], *, log: Path, directory: Path, die_with_parent: bool) -> Child:
        return spawn(
            [str(self.path), *arguments],
            log=log,
            directory=directory,
            die_with_parent=die_with_parent,
            environment={
                **os.environ,
                **(_faketime_environment(directory) if self.own_clock else {}),
                **self.environment,
            },
        )


def _faketime_environment(directory: Path) -> dict[str, str]:
    """Return variables that shift a server's wall clock by the offset in a file, but not monotonic clocks."""
    file = directory / _CLOCK_FILE
    if not file.exists():
        file.write_text("+0\n")
    return {
        "LD_PRELOAD": str(LIBFAKETIME),
        "FAKETIME_TIMESTAMP_FILE": str(file),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DONT_RESET": "1",
    }


def _with_environment(mysqld: Mysqld, environment: Mapping[str, str], *, own_clock: bool) -> Mysqld:
    """Return a binary that starts with these variables, and optionally with a separate clock per server."""
    values = {attribute.name: getattr(mysqld, attribute.name) for attribute in fields(Mysqld)}
    return _MysqldWithEnvironment(**values, environment=environment, own_clock=own_clock)


class SynchronousCluster(ABC):
    """A cluster of three servers. Call ``start`` once, and always call ``destroy``."""

    clocks_can_jump = False
    """Whether ``set_clock`` works. MySQL 9.7 hangs at startup under libfaketime."""

    def __init__(self, mysqld: Mysqld, **environment: str) -> None:
        self.folder = short_directory()
        environment["ORCHESTRAY_TEST_MEET"] = str(self.folder)
        mysqld = _with_environment(mysqld, environment, own_clock=self.clocks_can_jump)
        self.servers = [
            StandaloneServer(mysqld, self.folder / f"s{number}", self._options(number))
            for number in range(SIZE)
        ]
        for server in self.servers:
            server.password = self.servers[0].password  # one account for all servers, as behind a proxy

    @abstractmethod
    def _options(self, number: int) -> Options: ...

    @abstractmethod
    def start(self) -> None:
        """Start all three servers, and wait until each is a member."""

    @abstractmethod
    def rejoin(self, server: StandaloneServer) -> None:
        """Restart a killed server, and wait until it is a member again."""

    @abstractmethod
    def is_member(self, server: StandaloneServer) -> bool:
        """Return whether the server reports that it is in the majority and up to date."""

    @abstractmethod
    def members_seen_by(self, server: StandaloneServer) -> int: ...

    def wait_all_members(self) -> None:
        wait_until(
            lambda: all(
                server.is_running and self.is_member(server) and self.members_seen_by(server) == SIZE
                for server in self.servers
            ),
            JOIN_SECONDS,
            lambda: [(server.port, server.log_tail(15)) for server in self.servers],
        )

    def backend(self, number: int, **more: object) -> MySQLBackend:
        """Return the backend settings of the orchestray node that uses server ``number``."""
        return backend_on(self.servers[number], **more)  # type: ignore[arg-type]

    @contextlib.contextmanager
    def paused(self, *numbers: int) -> Iterator[None]:
        """Pause these servers during the block, so that neither clients nor other members reach them."""
        for number in numbers:
            self.servers[number].pause()
        try:
            yield
        finally:
            for number in numbers:
                self.servers[number].resume()

    def set_clock(self, number: int, offset: str) -> None:
        """Shift a server's clock by a libfaketime offset, such as ``+2h`` or ``-30d``, within a second."""
        (self.servers[number].folder / _CLOCK_FILE).write_text(f"{offset}\n")

    def destroy(self) -> None:
        with contextlib.ExitStack() as cleanups:
            cleanups.callback(shutil.rmtree, self.folder, ignore_errors=True)
            for server in self.servers:
                cleanups.callback(server.destroy)

    def error_logs(self) -> str:
        return "\n".join(f"--- {server.key}\n{server.log_tail()}" for server in self.servers)
