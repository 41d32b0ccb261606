"""The setups of a synchronous backend: the kind of cluster, and how the nodes connect to it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import pytest

from services.sandbox.binaries import Mysqld, find_mariadbd, find_mysqld
from services.sandbox.errors import BinaryNotFoundError
from services.store.backend import MySQLBackend
from tests.support.backends.clusters import SynchronousCluster
from tests.support.backends.galera import PROVIDER, Galera
from tests.support.backends.group_replication import GroupReplication
from tests.support.backends.haproxy import HAProxy, why_no_haproxy
from tests.support.waiting import wait_until

PROXY_SECONDS = 30
SETUPS = {
    "galera-multi-writer": ("galera", False),
    "galera-single-writer": ("galera", True),
    "group-multi-primary": ("group-multi", False),
    "group-single-primary": ("group-single", True),
}
"""For each setup: the kind of cluster, and whether nodes share one writer through HAProxy or use one each."""


@dataclass
class SynchronousSetup:
    cluster: SynchronousCluster
    proxy: HAProxy | None

    def backend(self, number: int) -> MySQLBackend:
        """Return the backend settings of node ``number``."""
        return self.proxy.backend() if self.proxy is not None else self.cluster.backend(number)

    def writer_of(self, number: int) -> int:
        """Return the index of the server that gets the writes of node ``number``."""
        if self.proxy is None:
            return number
        cluster = self.cluster
        if isinstance(cluster, GroupReplication):
            return next(index for index, server in enumerate(cluster.servers) if cluster.is_primary(server))
        return 0  # HAProxy picks the first healthy server

    def restore_servers(self) -> None:
        """Rejoin every server that is down or has left, and wait until the proxy routes to the writer."""
        cluster = self.cluster
        for server in cluster.servers:
            if not server.is_running or not cluster.is_member(server):
                cluster.rejoin(server)
        cluster.wait_all_members()
        proxy = self.proxy
        if proxy is not None:
            writer = cluster.servers[self.writer_of(0)]
            wait_until(lambda: proxy.routed_port() == writer.port, PROXY_SECONDS, proxy.log_text)


def why_no_setup(name: str) -> str:
    """Return why this setup cannot run here, or an empty string if it can."""
    kind, proxied = SETUPS[name]
    if kind == "galera" and not PROVIDER.exists():
        return f"no {PROVIDER} (on Debian: apt-get install galera-4)"
    try:
        _program(kind)
    except BinaryNotFoundError as error:
        return str(error)
    return why_no_haproxy() if proxied else ""


def _program(kind: str) -> Mysqld:
    return find_mariadbd() if kind == "galera" else find_mysqld()


@contextmanager
def running_setup(name: str) -> Iterator[SynchronousSetup]:
    """Run the named setup during the block."""
    kind, proxied = SETUPS[name]
    with ExitStack() as cleanups:
        cluster = (
            Galera(_program(kind))
            if kind == "galera"
            else GroupReplication(_program(kind), multi_primary=kind == "group-multi")
        )
        cleanups.callback(cluster.destroy)
        try:
            cluster.start()
        except BaseException:
            print(cluster.error_logs())
            raise
        proxy = HAProxy(cluster) if proxied else None
        if proxy is not None:
            cleanups.callback(proxy.stop)
            proxy.start()
        yield SynchronousSetup(cluster, proxy)


@contextmanager
def running_setup_or_skip(name: str) -> Iterator[SynchronousSetup]:
    """Run the named setup during the block, or skip the test if it cannot run here."""
    why = why_no_setup(name)
    if why:
        skip_or_fail(why)
    with running_setup(name) as setup:
        yield setup


def skip_or_fail(why: str) -> None:
    """Skip a test that cannot run here, or fail it in CI."""
    if os.environ.get("CI") == "true":
        pytest.fail(why)
    pytest.skip(why)
