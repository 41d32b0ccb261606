"""Fixtures that start real servers, and stop them even after a failure or Ctrl-C.

The servers die with the test process (see ``services/sandbox/processes.py``), so even a killed pytest leaves
none behind. The next run removes their folders.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from typing import Any

import hypothesis
import pytest

from services.host import round_trips
from services.sandbox.binaries import Mysqld, find_mariadbd, find_mysqld
from services.sandbox.errors import BinaryNotFoundError
from services.sandbox.topology import MySQLTopology, TopologySpec
from services.store.sqlite import SQLiteDatabase
from tests.support.backends.pairs import WITH_PAIR, Pair
from tests.support.folders import remove_folders_of_killed_runs
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.nodes.node import Node

pytest_plugins = ["tests.runner.selection", "tests.runner.scheduling"]

# A stray call would otherwise start a default Ray, without the guard against outside contact.
os.environ["RAY_ENABLE_AUTO_CONNECT"] = "0"
# Many images set this. Every process of every node would then compile the project again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# Report the failed assertions of these modules in detail, as for test modules.
pytest.register_assert_rewrite(
    "tests.integration.api.check_command",
    "tests.integration.deployment.leftovers",
    "tests.integration.failover.leader_scenario",
    "tests.integration.healing.saved_files",
    "tests.support.changes.recovery_harness",
)

# The duration of an example depends on the load of the machine, so it must not fail a test.
hypothesis.settings.register_profile(
    "no deadline", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("no deadline")

_TESTS_OF_PROCESSES = (
    "tests/chaos/",
    "tests/trials/",
    "tests/integration/deployment/",
    "tests/integration/sandbox/",
)
_STAGES = pytest.StashKey[list[Stage]]()


MakeTopology = Callable[..., MySQLTopology]


@pytest.fixture(scope="session")
def mysqld() -> Mysqld:
    """Return the MySQL server binary, and download it if necessary."""
    remove_folders_of_killed_runs()
    return find_mysqld()


@pytest.fixture(scope="session")
def mysql_server(mysqld: Mysqld) -> Iterator[StandaloneServer]:
    """Provide one MySQL server for all tests that only read, or that clean up after themselves.

    ``query`` and ``execute`` run as root. ``host``, ``port``, ``user`` and ``password`` give TCP access with
    all privileges.
    """
    stage = Stage(mysqld)
    try:
        yield stage.server()
    finally:
        stage.clear()


@pytest.fixture(scope="session")
def mariadbd(pytestconfig: pytest.Config) -> Mysqld:
    """Return the MariaDB server binary. If it is missing, skip the test, or fail in CI."""
    assert pytestconfig.getoption("markexpr") != "default", "the default part does not install MariaDB"
    remove_folders_of_killed_runs()
    try:
        return find_mariadbd()
    except BinaryNotFoundError as error:
        if os.environ.get("CI") == "true":
            raise
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def mariadb_server(mariadbd: Mysqld) -> Iterator[StandaloneServer]:
    """Provide one shared MariaDB server, like ``mysql_server``."""
    stage = Stage(mariadbd)
    try:
        yield stage.server()
    finally:
        stage.clear()


@pytest.fixture(scope="session")
def statement_pair(mariadbd: Mysqld) -> Iterator[Pair | None]:
    """Provide an active-active MariaDB pair if the environment requests one, otherwise None.

    See ``tests/integration/backends/test_backend_pair.py``.
    """
    if not os.environ.get(WITH_PAIR):
        yield None
        return
    stage = Stage(mariadbd)
    try:
        yield Pair(stage)
    finally:
        stage.clear()


@pytest.fixture(scope="session")
def statement_server(mariadbd: Mysqld, statement_pair: Pair | None) -> Iterator[StandaloneServer]:
    """Provide a MariaDB server with ``binlog_format=STATEMENT``, as in an active-active pair."""
    if statement_pair is not None:
        yield statement_pair.first
        return
    stage = Stage(mariadbd)
    try:
        yield stage.server({"log-bin": "binlog", "binlog-format": "STATEMENT"})
    finally:
        stage.clear()


if os.environ.get(WITH_PAIR):

    @pytest.fixture(autouse=True)
    def check_pair_is_consistent(request: pytest.FixtureRequest) -> Iterator[None]:
        """Check after each MariaDB test that both servers have equal rows and no replication errors."""
        yield
        if "[mariadb" in request.node.name:
            pair: Pair = request.getfixturevalue("statement_pair")
            assert (pair.differences(), pair.replication_errors()) == ([], [])


@pytest.fixture
def stage(mysqld: Mysqld, request: pytest.FixtureRequest) -> Iterator[Stage]:
    """Provide a `Stage`, which starts MySQL servers and topologies for one test."""
    with _stage_for_test(mysqld, request) as stage:
        yield stage


@pytest.fixture
def mariadb_stage(mariadbd: Mysqld, request: pytest.FixtureRequest) -> Iterator[Stage]:
    """Provide a `Stage`, which starts MariaDB servers and topologies for one test."""
    with _stage_for_test(mariadbd, request) as stage:
        yield stage


@contextmanager
def _stage_for_test(mysqld: Mysqld, request: pytest.FixtureRequest) -> Iterator[Stage]:
    stage = Stage(mysqld)
    request.node.stash.setdefault(_STAGES, []).append(stage)
    try:
        yield stage
    finally:
        stage.clear()


@pytest.fixture
def make_topology(stage: Stage) -> MakeTopology:
    """Return a function that starts a topology from `TopologySpec` fields: ``make_topology(replicas=2)``.

    The default is a master and three replicas with lossless semi-sync, and takes about 2 s to start.
    ``master``, ``replicas``, ``below`` (second-level replicas) and ``servers`` hold `MySQLServer` objects,
    and ``accounts`` the logins. Each server needs 210 MB, so run at most eight at a time.
    """
    return lambda **spec: stage.topology(TopologySpec(**{"semi_sync": "lossless", **spec}))


@pytest.fixture
def make_mariadb_topology(mariadb_stage: Stage) -> MakeTopology:
    """Return a function like ``make_topology`` that starts MariaDB servers."""
    return lambda **spec: mariadb_stage.topology(TopologySpec(**{"semi_sync": "lossless", **spec}))


@pytest.fixture(params=["make_topology", "make_mariadb_topology"], ids=["mysql", "mariadb"])
def make_each_topology(request: pytest.FixtureRequest) -> MakeTopology:
    """Return a function like ``make_topology``, and run the test once on MySQL and once on MariaDB."""
    make: MakeTopology = request.getfixturevalue(request.param)
    return make


@pytest.fixture(autouse=True)
def check_stores_are_closed(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Fail the test that leaves a store open, not the later test in which it is garbage-collected."""
    opened: list[SQLiteDatabase] = []
    original_init = SQLiteDatabase.__init__

    def recording_init(self: SQLiteDatabase, *args: Any, **named: Any) -> None:
        original_init(self, *args, **named)
        opened.append(self)

    monkeypatch.setattr(SQLiteDatabase, "__init__", recording_init)
    yield
    assert [database.path for database in opened if not database.is_closed] == []


@pytest.fixture(autouse=True)
def forget_round_trips() -> None:
    """Keep a distant host of an earlier test from extending the timeouts of this one."""
    round_trips._by_host.clear()
    round_trips._slowest_round_trip.cache_clear()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    marks = {mark.name for mark in item.iter_markers()}
    is_variant = "long" in marks and marks.isdisjoint(("essential", "with_ray"))
    Node.needs_ray = not is_variant or item.nodeid.startswith(_TESTS_OF_PROCESSES)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        for stage in item.stash.get(_STAGES, []):
            report.sections.append(("error logs of the servers", stage.error_logs()))
    return report
