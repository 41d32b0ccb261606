"""Plans the optional settings that shorten an outage even while no node runs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from services.model.receiver_restarts import lacks_stored_login
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.setup import costs
from services.planning.setup.model import Action, Need, ServerSetup, SetupStep
from services.planning.setup.statements import Sql

_CONNECT_ERRORS = 1_000_000
_SHORT_SECONDS = 5
_DAY_SECONDS = 86_400
_RETRY_COUNT = 60 * _DAY_SECONDS
"""At one attempt a second, this lasts as long as the defaults of MySQL 8.0. Later versions try ten times."""
_MARIADB_SECONDS = 3
"""Before 12.0.1, MariaDB's count is a start-up option that no query shows. Its default then lasts 3 days."""


def precaution_steps(master: ServerSetup, replicas: Sequence[ServerSetup]) -> list[SetupStep]:
    servers = (*replicas, master)
    steps = list(_host_cache_steps(servers))
    for replica in replicas:
        if _should_retry_sooner(replica) and not _would_block(replica, servers):
            steps += _retry_steps(replica)
    return [replace(step, is_optional=True) for step in steps]


def precaution_notes(master: ServerSetup, replicas: Sequence[ServerSetup]) -> Iterator[str]:
    for replica in replicas:
        if _should_retry_sooner(replica) and _would_block(replica, (*replicas, master)):
            yield (
                f"{replica.instance.key} reconnects only every {replica.connect_retry} s. Changing that "
                "stops its replication, so the plan has the steps only while no commit waits for it"
            )


def _host_cache_steps(servers: Sequence[ServerSetup]) -> Iterator[SetupStep]:
    name, value = "max_connect_errors", str(_CONNECT_ERRORS)
    exposed = [
        server
        for server in servers
        if server.variables.get("skip_name_resolve") == "OFF"
        and server.variables.get("host_cache_size") != "0"
        and int(server.variables.get(name, value)) < _CONNECT_ERRORS
    ]
    for server in exposed:
        text = "keep the aborted connections of a brief fault from blocking a proxy's host"
        yield from server.sql(text, [server.set_sql(name, value)], costs.CONNECT_ERRORS)
    for server in exposed:
        if name not in server.persisted:
            yield from server.options("add this line to the option file, without a restart", {name: value})


def _should_retry_sooner(replica: ServerSetup) -> bool:
    instance, seconds, count = replica.instance, replica.connect_retry, replica.retry_count
    if seconds is None or not instance.replication_running or instance.sql_delay_seconds:
        return False
    gives_up_early = count is not None and 0 < seconds * count < _DAY_SECONDS  # the count 0 is unlimited
    return (seconds > _SHORT_SECONDS or gives_up_early) and not lacks_stored_login(instance, None)


def _would_block(replica: ServerSetup, servers: Sequence[ServerSetup]) -> bool:
    """Return whether commits would wait for a person, as a MariaDB replica must first apply its relay log."""
    own, instances = replica.instance, [server.instance for server in servers]
    others = sum(
        is_acknowledging(peer) for peer in instances if peer.master_key == own.master_key and peer is not own
    )
    is_awaited = any(source.key == own.master_key and source.semi_sync_master_enabled for source in instances)
    return own.is_mariadb and is_awaited and is_acknowledging(own) and not others


def _retry_steps(replica: ServerSetup) -> Iterator[SetupStep]:
    word, count = replica.replica_word, replica.retry_count
    more = {"RETRY_COUNT": _RETRY_COUNT} if count is not None and 0 < count < _RETRY_COUNT else {}
    change = replica.change_source(CONNECT_RETRY=_MARIADB_SECONDS if count is None else 1, **more)
    text, stop = "reconnect within seconds of a fault, and keep trying for days", Sql.STOP_RECEIVER(word)
    yield replica.await_replication()
    if replica.instance.is_mariadb:  # the change needs both threads stopped, and discards the relay log
        yield from replica.sql("stop receiving, so that the relay log can be applied", [stop])
        wait = "check that @@gtid_slave_pos has reached Gtid_IO_Pos, or repeat this"
        yield SetupStep(
            Action.MANUAL,
            wait,
            (replica.instance.key,),
            ("SHOW SLAVE STATUS;", "SELECT @@gtid_slave_pos;"),
            need=Need.APPLIED_RELAY_LOG,
        )
        cost = costs.MARIADB_RETRIES if count is None else costs.RETRIES
        yield from replica.sql(text, [Sql.STOP(word), change, Sql.START(word)], cost)
    else:  # the relay log is kept while the SQL thread runs
        yield from replica.sql(text, [stop, change, Sql.START_RECEIVER(word)], costs.MYSQL_RETRIES)
    yield replica.await_replication()
