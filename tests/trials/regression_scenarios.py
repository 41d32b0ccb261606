"""Scenarios of random trials that found a fault. As values, they do not depend on ``scenario_of``."""

from __future__ import annotations

from functools import partial

from tests.trials.scenario import (
    MASTER,
    Change,
    Condition,
    Effect,
    Event,
    Fault,
    OddReplica,
    Reader,
    Replica,
    Scenario,
    SecondFailure,
    Surroundings,
)

A, B, C, D = map(Replica, "abcd")
_mysql = partial(Scenario, flavour="mysql", durability="lossless")
_mariadb = partial(Scenario, flavour="mariadb", durability="lossless")

# The failover must predict whether writes on the successor will hang.
HANGING_WRITES = (
    _mysql(
        name="co-master-restarts-while-the-other-replica-is-in-maintenance",
        replicas=(A, Replica("b", Condition.MAINTENANCE)),
        co_master="a",
        order=("b", "m", "a"),
        history=(Event(Change.ACKNOWLEDGING, "b"), Event(Change.DURABILITY, before="async", late=True)),
        ahead=MASTER,
        fault=Fault.RESTART_READ_ONLY,
        restart_in_recovery=True,
    ),
    _mariadb(
        name="one-of-two-co-masters-restarts-with-an-unsent-transaction",
        replicas=(A,),
        co_master="a",
        order=("a", "m"),
        performance_schema=True,
        ahead=MASTER,
        fault=Fault.RESTART_READ_ONLY,
        restart_in_recovery=True,
    ),
    _mysql(
        name="wait-count-is-two-and-a-filtered-replica-is-ahead",
        replicas=(Replica("a", Condition.PURGED), B, Replica("c", Condition.FILTERED)),
        order=("m", "a", "c", "b"),
        wait_count=2,
        relay_log_recovery=True,
        ahead="c",
        fault=Fault.KILL,
    ),
    _mysql(
        name="master-restarts-during-ddl-while-its-co-master-lags",
        replicas=(Replica("a", Condition.LAGGING),),
        co_master="a",
        order=("m", "a"),
        relay_log_recovery=True,
        performance_schema=True,
        history=(Event(Change.DURABILITY, before="async"),),
        idle=True,
        in_flight="DDL",
        fault=Fault.RESTART_READ_ONLY,
    ),
)

MANAGED = (
    _mysql(
        name="master-cannot-send-and-its-only-direct-replica-has-purged-binlogs",
        policy="lossless.block",
        replicas=(
            Replica("a", Condition.PURGED),
            Replica("b", source="a", acknowledges=False),
            Replica("c", Condition.DOWN, source="a", acknowledges=False),
        ),
        order=("a", "m", "b", "c"),
        fault=Fault.ISOLATED,
        direction="outgoing",
    ),
    _mysql(
        name="master-cannot-send-and-a-replica-restarts-right-after-a-takeover",
        policy="lossless.block",
        replicas=(A, B, Replica("c", acknowledges=False)),
        order=("m", "b", "c", "a"),
        wait_count=2,
        relay_log_recovery=True,
        history=(Event(Change.TAKEOVER, "c", late=True),),
        idle=True,
        fault=Fault.ISOLATED,
        direction="outgoing",
        victim="b",
        second=SecondFailure("restarts", together=True),
    ),
    _mysql(
        name="filtered-replica-cut-off-with-the-master-does-not-block-its-rebuild",
        policy="lossless.block",
        replicas=(A, Replica("b", Condition.FILTERED)),
        order=("a", "m", "b"),
        relay_log_recovery=True,
        performance_schema=True,
        fault=Fault.ISOLATED_WITH_VICTIM,
        victim="b",
    ),
)

FAILOVERS_WITH_READERS = (
    _mysql(
        name="stale-connection-of-a-restarted-replica-is-not-blamed-on-a-reader",
        replicas=(A, Replica("b", Condition.DOWN, acknowledges=False)),
        order=("a", "m", "b"),
        history=(Event(Change.RESTART, "a", late=True),),
        idle=True,
        in_flight="large transaction",
        fault=Fault.HANG,
        surroundings=Surroundings(stock_reconnect=True, reader=Reader.OWN_ADDRESS),
    ),
    _mariadb(
        name="reader-in-a-container-is-not-taken-for-a-replica-after-a-replica-restarts",
        replicas=(
            A,
            Replica("b", Condition.SQL_STOPPED),
            Replica("c", Condition.FILTERED),
            D,
            Replica("e", Condition.DELAYED, source="b"),
        ),
        order=("e", "m", "d", "b", "c", "a"),
        history=(Event(Change.RESTART, "a", late=True),),
        idle=True,
        in_flight="DDL",
        fault=Fault.KILL,
        surroundings=Surroundings(
            stock_reconnect=True,
            reader=Reader.CONTAINER,
            odd=OddReplica("b", Effect.DIFFERENT, "sql_mode", "NO_ENGINE_SUBSTITUTION", late=True),
        ),
    ),
)

WITH_AILMENTS = (
    _mysql(
        name="only-a-replica-with-a-stopped-sql-thread-is-left-to-acknowledge",
        policy="lossless.block",
        replicas=(A, Replica("b", Condition.SQL_STOPPED)),
        fault=Fault.KILL,
    ),
    _mariadb(
        name="takeover-while-a-privileged-application-reconnects",
        replicas=(A, B),
        privileged=True,
        fault=Fault.KILL,
        operation=("graceful-master-takeover-auto", MASTER, "a"),
    ),
)

OPERATIONS = (
    _mariadb(
        name="takeover-between-co-masters-without-autocommit",
        replicas=(A, Replica("b", Condition.LAGGING), C),
        co_master="a",
        order=("c", "a", "b", "m"),
        relay_log_recovery=True,
        performance_schema=True,
        fault=Fault.CUT_FROM_NODE,
        direction="incoming",
        operation=("force-master-takeover", MASTER, "a"),
        surroundings=Surroundings(
            report_host=False,
            session_defaults=True,
            binlogs="encrypted",
            reader=Reader.CONTAINER,
            odd=OddReplica("a", Effect.WEAKER, "innodb_flush_log_at_trx_commit", "0"),
        ),
    ),
)
