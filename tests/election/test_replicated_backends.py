"""On each kind of replicated backend, one leader follows another and they never overlap."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.config import Secret
from services.sandbox.binaries import Mysqld
from services.store.backend import MySQLBackend
from tests.support.backends.election_processes import ElectionProcesses
from tests.support.backends.pairs import Pair
from tests.support.backends.synchronous import running_setup_or_skip
from tests.support.mysql.servers import Stage
from tests.support.outside.documented_haproxy import HAProxy

_WAIT_SECONDS = 60


def _start_two_nodes(
    backends: Sequence[MySQLBackend], folder: Path, exit_stack: ExitStack
) -> ElectionProcesses:
    seats = ElectionProcesses(backends[0], folder, length=3.0, renew=1.0)
    exit_stack.callback(seats.kill_all)
    for number, backend in enumerate(backends):
        seats.start(str(number), backend=backend)
    return seats


def _kill_leader_and_await_next(seats: ElectionProcesses) -> None:
    seats.await_act(lambda _act: True, _WAIT_SECONDS)
    killed = seats.acts()[-1]
    os.kill(killed.pid, signal.SIGKILL)
    seats.await_act(lambda act: act.pid != killed.pid and act.term > killed.term, _WAIT_SECONDS)
    seats.assert_one_at_a_time()


@pytest.mark.usefixtures("mysqld", "mariadbd")
@pytest.mark.essential
@pytest.mark.parametrize("name", ["galera-multi-writer", "group-single-primary"])
def test_leaders_never_overlap_on_a_synchronous_cluster(name: str, tmp_path: Path) -> None:
    with running_setup_or_skip(name) as setup, ExitStack() as exit_stack:
        _kill_leader_and_await_next(
            _start_two_nodes([setup.backend(0), setup.backend(1)], tmp_path, exit_stack)
        )


@pytest.mark.essential
def test_leaders_never_overlap_when_an_active_active_pair_loses_the_server_in_use(
    mariadbd: Mysqld, tmp_path: Path
) -> None:
    with ExitStack() as exit_stack:
        stage = Stage(mariadbd)
        exit_stack.callback(stage.clear)
        pair = Pair(stage)
        proxy = HAProxy(tmp_path, "orchestray-db", "bind :3306", pair.proxy_addresses)
        exit_stack.callback(proxy.stop)
        backend = MySQLBackend(
            host="127.0.0.1",
            port=proxy.port,
            database="orchestray",
            user=pair.account,
            password=Secret(pair.password),
        )
        seats = _start_two_nodes([backend, backend], tmp_path, exit_stack)
        seats.await_act(lambda _act: True, _WAIT_SECONDS)
        pair.await_caught_up()
        pair.first.kill()
        _kill_leader_and_await_next(seats)
