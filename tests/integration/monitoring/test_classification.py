"""The configured detection queries classify a server, and cannot disturb its monitoring."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from services.model.instance import CheckOutcome, Instance, Observation
from services.mysql.connection import Login
from services.mysql.polling import classification
from services.mysql.polling.classification import Classifier, ClassifyingQueries
from services.mysql.watching.watcher import Watcher, WatchPolicy
from tests.support.hosts.promises import check_speed
from tests.support.mysql.servers import StandaloneServer
from tests.support.waiting import wait_until_async

QUICK = WatchPolicy(poll=0.2, heartbeat=20.0, connect_timeout=20.0, read_timeout=1.0)
ALL = ClassifyingQueries(
    data_center="SELECT place FROM meta.place",
    region="SELECT NULL",
    physical_environment="SELECT no_such_column",
    replication_lag_seconds="SELECT 12.7",
)


class Recorder:
    def __init__(
        self, server: StandaloneServer, queries: ClassifyingQueries, policy: WatchPolicy = QUICK
    ) -> None:
        self.all: list[Observation] = []
        login = Login(server.user, server.password)
        self.watcher = Watcher(server.key, login, replace(policy, queries=queries), self.all.append)
        self.watcher.start()

    def latest(self, name: str) -> object:
        instance = self.all[-1].instance if self.all else None
        return getattr(instance, name, None)


@pytest.fixture
async def recorders() -> AsyncIterator[list[Recorder]]:
    recorders: list[Recorder] = []
    yield recorders
    for recorder in recorders:
        await recorder.watcher.stop()


async def test_queries_detect_data_center_and_lag_and_failed_or_null_queries_detect_nothing(
    mysql_server: StandaloneServer, recorders: list[Recorder]
) -> None:
    mysql_server.execute(
        "CREATE DATABASE IF NOT EXISTS meta",
        "CREATE TABLE IF NOT EXISTS meta.place (place VARCHAR(9))",
        "REPLACE INTO meta.place VALUES ('east')",
    )
    recorders.append(Recorder(mysql_server, ALL))
    await wait_until_async(lambda: recorders[0].latest("data_center") == "east")
    assert recorders[0].latest("region") == recorders[0].latest("physical_environment") == ""
    await wait_until_async(lambda: recorders[0].latest("replication_lag_seconds") == 12)
    mysql_server.execute("DROP TABLE meta.place")
    until = time.monotonic() + 0.5
    await wait_until_async(lambda: time.monotonic() > until)
    assert recorders[0].latest("data_center") == "east", "the last value is kept"
    assert {observation.outcome for observation in recorders[0].all} == {CheckOutcome.OK}


@pytest.mark.parametrize(
    "query", ["SELECT 1 FROM (SELECT 1) AS t WHERE SLEEP(60)", "SELECT 'no number'", "DO 1", "no sql"]
)
async def test_a_hanging_or_invalid_query_does_not_disturb_polls(
    mysql_server: StandaloneServer, recorders: list[Recorder], query: str
) -> None:
    queries = ClassifyingQueries(data_center="SELECT 'east'", replication_lag_seconds=query)
    recorders.append(Recorder(mysql_server, queries))
    await wait_until_async(lambda: recorders[0].latest("data_center") == "east")
    assert recorders[0].latest("replication_lag_seconds") is None
    assert {observation.outcome for observation in recorders[0].all} == {CheckOutcome.OK}
    assert len(_sleeping(mysql_server)) <= 1
    if "SLEEP" in query:
        await _check_polls_continue_while_a_query_waits(mysql_server, recorders)


async def _check_polls_continue_while_a_query_waits(
    server: StandaloneServer, recorders: list[Recorder]
) -> None:
    """The query waits for a lock and does not time out, so a poll that waited for it would never end."""
    queries = ClassifyingQueries(replication_lag_seconds="SELECT GET_LOCK('held', 600)")
    waiting = "SELECT 1 FROM information_schema.processlist WHERE STATE = 'User lock'"
    with server.root() as holder, holder.cursor() as cursor:
        cursor.execute("DO GET_LOCK('held', 0)")
        recorder = Recorder(server, queries, replace(QUICK, read_timeout=600.0))
        recorders.append(recorder)
        await wait_until_async(lambda: server.query(waiting))
        polls = len(recorder.all)
        await wait_until_async(lambda: len(recorder.all) >= polls + 2)


def _sleeping(server: StandaloneServer) -> list[dict[str, object]]:
    others = "ID <> CONNECTION_ID() AND INFO LIKE '%SLEEP(60)%'"
    return server.query(f"SELECT ID FROM information_schema.processlist WHERE {others}")


ALL_CLASSES = ClassifyingQueries(
    instance_alias="SELECT 'db one'",
    suggested_cluster_alias="SELECT alias FROM meta.classes",
    detected_cluster_domain="SELECT domain FROM meta.classes",
    detected_promotion_rule="SELECT rule FROM meta.classes",
    semi_sync_priority="SELECT priority FROM meta.classes",
    using_pseudo_gtid="SELECT 1",
)


@pytest.mark.parametrize("fixture", ["mysql_server", "mariadb_server"])
async def test_detected_fields_follow_the_query_results_and_ignore_invalid_values(
    request: pytest.FixtureRequest, recorders: list[Recorder], monkeypatch: pytest.MonkeyPatch, fixture: str
) -> None:
    monkeypatch.setattr(classification, "_CLASSES_SECONDS", 0.2)
    server: StandaloneServer = request.getfixturevalue(fixture)
    server.execute(
        "CREATE DATABASE IF NOT EXISTS meta",
        "CREATE OR REPLACE VIEW meta.classes AS "
        "SELECT 'shop' AS alias, 'shop.example' AS domain, 'prefer_not' AS rule, 3 AS priority",
    )
    recorders.append(Recorder(server, ALL_CLASSES))
    recorder = recorders[0]
    await wait_until_async(lambda: recorder.latest("detected_promotion_rule") == "prefer_not")
    await wait_until_async(lambda: recorder.latest("using_pseudo_gtid") is True)
    assert (recorder.latest("instance_alias"), recorder.latest("suggested_cluster_alias")) == (
        "db one",
        "shop",
    )
    assert (recorder.latest("detected_cluster_domain"), recorder.latest("semi_sync_priority")) == (
        "shop.example",
        3,
    )
    assert recorder.all[-1].detected_fields == frozenset(ALL_CLASSES.non_lag_queries)
    server.execute(
        "CREATE OR REPLACE VIEW meta.classes AS "
        "SELECT NULL AS alias, 'new.example' AS domain, 'must' AS rule, -1 AS priority"
    )
    await wait_until_async(lambda: recorder.latest("detected_cluster_domain") == "new.example")
    await wait_until_async(lambda: recorder.latest("suggested_cluster_alias") == "")
    assert recorder.latest("detected_promotion_rule") == "prefer_not", "a query cannot set the rule 'must'"
    assert recorder.latest("semi_sync_priority") == 3, "a negative priority is ignored"
    server.execute("DROP VIEW meta.classes")
    until = time.monotonic() + 0.5
    await wait_until_async(lambda: time.monotonic() > until)
    assert recorder.latest("detected_cluster_domain") == "new.example", "the last value is kept"
    assert {observation.outcome for observation in recorder.all} == {CheckOutcome.OK}


async def test_a_promotion_rule_query_without_rows_gives_an_empty_rule(
    mysql_server: StandaloneServer, recorders: list[Recorder]
) -> None:
    query = "SELECT 'prefer' FROM (SELECT 1) AS t WHERE FALSE"
    recorders.append(Recorder(mysql_server, ClassifyingQueries(detected_promotion_rule=query)))
    await wait_until_async(
        lambda: bool(recorders[0].all) and "detected_promotion_rule" in recorders[0].all[-1].detected_fields
    )
    assert recorders[0].latest("detected_promotion_rule") == ""


async def test_query_once_keeps_the_results_from_before_a_query_hangs(mysql_server: StandaloneServer) -> None:
    endless = "SELECT COUNT(*) FROM {0} a, {0} b, {0} c, {0} d".format("information_schema.collations")
    queries = ClassifyingQueries(data_center="SELECT 'east'", region=endless)
    login = Login(mysql_server.user, mysql_server.password)
    classifier = Classifier(mysql_server.key, login, queries, pause=1, timeout=1, on_change=lambda: None)
    began = time.monotonic()
    await classifier.query_once()
    check_speed(time.monotonic() - began, 3)
    assert classifier.applied(Instance(key=mysql_server.key)).data_center == "east"
    assert classifier.detected_fields == {"data_center"}
