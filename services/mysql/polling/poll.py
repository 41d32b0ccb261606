"""Polls one server with all queries in a single round trip. Unchanged results are not parsed again."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from functools import lru_cache

from services.model.addresses import is_address
from services.model.channel import GROUP_CHANNELS
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.master_settings import is_any_closed
from services.model.progress import differs_only_in_progress
from services.model.receiver_restarts import lacks_stored_login
from services.mysql.connection import Connection, Login, Row
from services.mysql.dialect import dialect_for
from services.mysql.errors import StatementError
from services.mysql.polling.channels_from_rows import (
    apply_gtid_assignment,
    apply_replica_status,
    may_hide_lock_wait,
)
from services.mysql.polling.external_channels import are_external
from services.mysql.polling.group_backlog import GroupBacklog
from services.mysql.polling.instance_from_answers import (
    DiscoveryPolicy,
    apply_binlog_status,
    instance_from_poll,
)
from services.mysql.polling.instance_from_rows import (
    apply_master_settings,
    apply_semi_sync,
    apply_settings,
    apply_variables,
    is_galera,
)
from services.mysql.polling.poll_queries import (
    GALERA_QUERIES,
    READER_COUNTS,
    WRITABLE_START_QUERY,
    PollQuery,
    Topic,
    batch_statement,
    external_channel_queries,
    poll_queries,
    regular_queries,
    semi_sync_query,
)
from services.mysql.polling.progress_reader import ProgressReader, has_plain_progress
from services.mysql.polling.worker_errors import WorkerErrors
from services.mysql.protocol.column_values import flag, named_values
from services.mysql.protocol.text_protocol import Result, query_packet
from services.mysql.watching.heartbeat import Heartbeat, read_commit_counters
from services.mysql.watching.quiet_watch import QuietCommand

HELLO = "SELECT @@global.version AS version, @@global.performance_schema AS performance_schema"
"""The first statement on a connection. Its result determines which statements are used afterwards."""

RARE_SECONDS = 60.0
_REPLICATION_TOPICS = (Topic.VARIABLES, Topic.CHANNELS, Topic.LOG)
_STATUS_TOPICS = (Topic.PLUGINS, Topic.STATUS)
_DEFAULT = DiscoveryPolicy()


class PartialPollError(Exception):
    """The server is reachable, but rejected statements that every poll requires.

    ``basics_read`` is True if its system variables could still be read.
    """

    def __init__(self, errors: list[StatementError], *, basics_read: bool) -> None:
        super().__init__("; ".join(error.reason for error in errors))
        self.basics_read = basics_read


class PolledServer:
    """An open connection to one server, together with the poll queries for its version."""

    def __init__(self, connection: Connection, hello: Row, policy: DiscoveryPolicy = _DEFAULT) -> None:
        """Wrap an open connection. ``hello`` is the row returned by the ``HELLO`` statement."""
        self.connection = connection
        self.dialect = dialect_for(str(hello["version"]))
        self.complaint = ""
        """The non-fatal query errors of the last poll, or "" if there were none."""
        self._policy = policy
        self._queries = poll_queries(self.dialect, performance_schema=str(hello["performance_schema"]) == "1")
        self._results: dict[Topic, list[Result]] = {}
        self._answers: dict[Topic, list[Row]] = {}
        self._last: tuple[dict[Topic, list[Row]], Instance] | None = None
        self._refusals: dict[Topic, str] = {}  # failed queries, retried only once a minute
        self.everything_polled_at = float("-inf")
        """When the last poll that included the infrequent queries began."""
        self._worker_errors = WorkerErrors()
        self._heartbeat = Heartbeat(counts_commits=policy.watches_acknowledgements)
        self._backlog = GroupBacklog()
        self._batch: tuple[Sequence[PollQuery], list[Result]] = (), []  # the last round trip
        self._progress: dict[bool, tuple[tuple[PollQuery, ...], ProgressReader]] = {}  # by `everything`
        self._was_writable = False
        self._readers: list[str] = []
        self._readers_changed = True
        """Whether the replica counts just changed. A new replica's dump thread may show up a poll later."""

    @classmethod
    async def connect(
        cls, key: InstanceKey, login: Login, *, timeout: float, policy: DiscoveryPolicy = _DEFAULT
    ) -> PolledServer:
        """Log in and detect the version and flavour. Each of the two steps may take ``timeout`` seconds.

        Raises ConnectError, StatementError or LostError.
        """
        connection = await Connection.open(key, login, timeout=timeout)
        try:
            rows = await connection.query(HELLO, timeout=timeout)
        except BaseException:
            connection.abort()
            raise
        return cls(connection, rows[0][0], policy)

    async def poll(
        self, *, timeout: float, with_settings: bool = False, sent_at: float | None = None
    ) -> Instance:
        """Poll the server in one batch of queries, including the infrequent queries once a minute.

        ``with_settings`` reads the settings that matter to a master even if they are not due. ``sent_at``
        continues the `quiet_poll` of that time. Raises PartialPollError, LostError or ConnectError.
        """
        began = time.monotonic() if sent_at is None else sent_at
        everything = self.is_everything_due(began)
        with_readers = everything or self._readers_changed
        due = self._queries if everything else self._regular_queries(with_settings=with_settings)
        # On MariaDB the events query needs an on-disk temporary table, so it runs only when necessary.
        is_optional = self.dialect.mariadb and not self._policy.watches_events
        await self._update(_without_events(due) if is_optional else due, timeout)
        if is_optional and self._answers[Topic.VARIABLES][0].get("event_scheduler") == "ON":
            await self._update_events(due, timeout)
        if self._has_other_users and (
            stored := [q for q in self._queries_for(Topic.SOURCES) if q not in due]
        ):
            await self._update(stored, timeout)
        if self._has_become_writable:  # a new master that rejects clients must be reported at once
            await self._update(self._queries_for(Topic.MASTER_SETTINGS), timeout)
        if (
            self.dialect.mariadb and self._has_lasting_filters
        ):  # a DBA who removes them expects a prompt result
            await self._update(self._queries_for(Topic.STARTUP_FILTERS), timeout)
        counts = self._reader_counts()
        self._readers_changed = counts != self._readers or not counts
        if counts != self._readers:  # or a return to the earlier counts would pass for an unchanged reply
            self._progress = {}
        self._readers = counts
        if (self._readers_changed or self._may_hide_lock_wait) and not with_readers:
            await self._update([query for query in self._queries if query.follows_readers], timeout)
        if channels := self._answers.get(Topic.CHANNELS):
            self._answers[Topic.CHANNELS] = await self._worker_errors.resolve(
                channels, self.connection, timeout=timeout
            )
        await self._update_special_topics(timeout)
        if everything:
            self.everything_polled_at = began
        self.complaint = "; ".join(why for topic, why in self._refusals.items() if self._is_reported(topic))
        instance = instance_from_poll(self.connection.key, self._answers, self._policy, self._last)
        if self._last is None:
            address = "" if is_address(instance.key.hostname) else self.connection.peer_address
            instance = with_fields(
                instance, {"ip_address": address, "is_polled_over_tls": self.connection.uses_tls}
            )
        if self._progress and self._last is not None:
            is_same = differs_only_in_progress(self._last[1], instance)
            self._progress = {
                kind: kept for kind, kept in self._progress.items() if is_same and kept[1].suits(instance)
            }
        self._last = self._answers.copy(), instance
        if not instance.is_group_member:
            return instance
        galera = named_values(self._answers.get(Topic.GALERA_STATUS, ()))
        return self._backlog.apply(instance, began, self._answers.get(Topic.GROUP_BACKLOG, ()), galera)

    def is_everything_due(self, now: float) -> bool:
        """Return whether a poll at this monotonic time includes the infrequent queries."""
        return now - self.everything_polled_at >= RARE_SECONDS

    @property
    def commit_counters(self) -> tuple[int, int]:
        """Return the last poll's numbers of sessions waiting for a replica, and of acknowledged commits."""
        results = self._results.get(Topic.STATUS) if Topic.STATUS not in self._refusals else None
        return read_commit_counters(results[0].rows if results else ())

    @property
    def last_reply(self) -> bytes:
        """Return the reply of the last round trip, as it was received."""
        return b"".join(result.head + result.body for result in self._batch[1])

    def _regular_queries(self, *, with_settings: bool = False) -> tuple[PollQuery, ...]:
        with_settings = with_settings or self._is_closed or self._lacks_login
        due = regular_queries(self._queries, self._readers_changed, self._watches_events, with_settings)
        return tuple(query for query in due if query.topic not in self._refusals) if self._refusals else due

    def quiet_poll(self, *, everything: bool = False) -> tuple[bytes, ProgressReader] | None:
        """Return the packet of a further poll and a reader of its reply. Call it right after `poll`.

        Return None if no such reply is known for the server's state, or if it needs several round trips.
        """
        if everything and (self._refusals or self.dialect.mariadb):  # MariaDB then lists all its sessions
            return None
        if self._last is None or not has_plain_progress(instance := self._last[1]):
            return None
        has_worker_error = self._answers[Topic.CHANNELS] is not self._results[Topic.CHANNELS][0].rows
        if has_worker_error or (self.dialect.mariadb and self._readers_changed):
            return None
        due = self._queries if everything else self._regular_queries()
        if self.dialect.mariadb and not self._policy.watches_events and due != _without_events(due):
            return None
        if tuple(self._batch[0]) == due:
            self._progress[everything] = due, ProgressReader(due, self._batch[1], instance)
        queries, reader = self._progress.get(everything, ((), None))
        return (_packet_of(due), reader) if reader is not None and queries == due else None

    async def _update_special_topics(self, timeout: float) -> None:
        """Add the queries for group members, masters with an external source, and former writers."""
        needed: list[PollQuery] = []
        if self._last is None and is_galera(named_values(self._answers.get(Topic.STATUS, []))):
            needed += GALERA_QUERIES
        if any(row["host"] for row in self._answers.get(Topic.GROUP, ())):
            needed.append(PollQuery(Topic.GROUP_BACKLOG, self.dialect.group_backlog))
        if are_external(self._answers[Topic.CHANNELS], self._policy.external_sources):
            needed += external_channel_queries(self.dialect)
        is_writable = not flag(self._answers[Topic.VARIABLES][0]["read_only"])
        self._was_writable |= is_writable
        may_be_rebuilt = not is_writable or self._answers[Topic.CHANNELS]
        if self._was_writable and may_be_rebuilt and not self.dialect.mariadb and self.dialect.since >= (8,):
            needed.append(WRITABLE_START_QUERY)
        if new := [query for query in needed if not self._queries_for(query.topic)]:
            self._queries += tuple(new)
            await self._update(new, timeout)

    async def _update_events(self, due: Sequence[PollQuery], timeout: float) -> None:
        is_known = Topic.EVENTS in self._answers or Topic.EVENTS in self._refusals
        if events := [query for query in (due if is_known else self._queries) if query.topic is Topic.EVENTS]:
            await self._update(events, timeout)

    @property
    def _is_closed(self) -> bool:
        """Return whether a setting keeps applications out. A DBA who changes it expects a prompt result."""
        known = self._last[1] if self._last is not None else None
        return known is not None and (is_any_closed(known.master_settings) or bool(known.blocked_hosts))

    @property
    def _may_hide_lock_wait(self) -> bool:
        return self.dialect.mariadb and any(
            may_hide_lock_wait(row.get("Seconds_Behind_Master"), row.get("SQL_Delay"))
            for row in self._answers[Topic.CHANNELS]
        )

    @property
    def _lacks_login(self) -> bool:
        """Return whether the channel may not store its login. A DBA who stores it expects a prompt result."""
        return self._last is not None and lacks_stored_login(self._last[1], None)

    @property
    def _has_other_users(self) -> bool:
        """Return whether the channels' users have changed, which outdates the stored logins."""
        now = self._answers[Topic.CHANNELS]
        before = now if self._last is None else self._last[0][Topic.CHANNELS]
        return now is not before and _users_of(now) != _users_of(before)

    @property
    def _has_lasting_filters(self) -> bool:
        channels = self._last[1].external_channels if self._last is not None else ()
        return any(channel.server_filters.is_lasting for channel in channels)

    @property
    def _has_become_writable(self) -> bool:
        was_read_only = self._last is not None and self._last[1].read_only
        return was_read_only and not flag(self._answers[Topic.VARIABLES][0]["read_only"])

    @property
    def _watches_events(self) -> bool:
        """Return whether a failover needs the current events, to move them or to stop them on MariaDB."""
        known = self._last[1] if self._last is not None else None
        if known is None or known.read_only:
            return bool(known and known.scheduled_events)
        return self._policy.watches_events or (
            known.is_mariadb and known.event_scheduler and known.sees_all_events
        )

    async def _update(self, due: Sequence[PollQuery], timeout: float) -> None:
        try:
            self._answers.update(await self._run(due, timeout))
        except StatementError:
            await self._run_separately(due, timeout)
        else:
            if self._refusals:
                for query in due:
                    self._refusals.pop(query.topic, None)

    def _reader_counts(self) -> list[str]:
        """Return the replica connection counters, or an empty list if the server does not provide them."""
        if not self.dialect.mariadb or Topic.STATUS in self._refusals:
            return []
        rows = self._answers.get(Topic.STATUS, [])
        return [str(row["Value"]) for row in rows if row["Variable_name"] in READER_COUNTS]

    async def poll_replica(
        self, known: Instance, *, timeout: float, with_status: bool = False, before: Sequence[str] = ()
    ) -> Instance:
        """Return ``known`` with its variables, channels and binary log position refreshed.

        ``with_status`` also refreshes the uptime and semi-sync state, for a probe. Otherwise the settings
        that matter to a master are refreshed, for a promotion. The ``before`` statements run first, in the
        same round trip. Unlike ``poll``, this method can raise StatementError.
        """
        if with_status and self._refusals.keys().isdisjoint(_STATUS_TOPICS):
            answers = await self._run_with_status(timeout, before)
            known = apply_semi_sync(known, answers[Topic.PLUGINS], answers[Topic.STATUS])
        else:
            topics = _REPLICATION_TOPICS if with_status else (*_REPLICATION_TOPICS, Topic.MASTER_SETTINGS)
            answers = await self._run(self._queries_for(*topics), timeout, before)
            known = apply_master_settings(known, answers.get(Topic.MASTER_SETTINGS, ()))
        instance = apply_variables(known, answers[Topic.VARIABLES][0])
        channels = await self._worker_errors.resolve(
            answers[Topic.CHANNELS], self.connection, timeout=timeout
        )
        is_external = are_external(channels, self._policy.external_sources)  # a full poll reads those
        instance = apply_replica_status(instance, [] if is_external else channels)
        if instance.external_channels and not is_external:
            instance = with_fields(instance, {"external_channels": ()})
        instance = apply_gtid_assignment(
            instance, {channel.name for channel in known.channels if channel.numbers_anonymous}
        )
        return apply_binlog_status(instance, answers[Topic.LOG])

    async def _run_with_status(self, timeout: float, before: Sequence[str]) -> dict[Topic, list[Row]]:
        """Read replication and semi-sync state. A failover waits for this, so avoid slow SHOW VARIABLES."""
        if Topic.PLUGINS in self._answers and not self.dialect.mariadb and not before:
            variables = semi_sync_query(named_values(self._answers[Topic.PLUGINS]))
            with contextlib.suppress(StatementError):  # a plugin was unloaded
                queries = [*self._queries_for(*_REPLICATION_TOPICS, Topic.STATUS), variables]
                answers = await self._run(queries, timeout)
                (row,) = answers[Topic.SEMI_SYNC]
                answers[Topic.PLUGINS] = [{"Variable_name": name, "Value": row[name]} for name in row]
                return answers
        return await self._run(self._queries_for(*_REPLICATION_TOPICS, *_STATUS_TOPICS), timeout, before)

    def _queries_for(self, *topics: Topic) -> list[PollQuery]:
        return [query for query in self._queries if query.topic in topics]

    async def poll_after_restart(self, known: Instance, *, timeout: float) -> Instance:
        """Refresh the fields of ``known`` that a restart can change: uptime, settings and semi-sync state."""
        answers = await self._run(self._queries_for(Topic.SETTINGS, *_STATUS_TOPICS), timeout)
        instance = apply_settings(known, answers[Topic.SETTINGS][0])
        return apply_semi_sync(instance, answers[Topic.PLUGINS], answers[Topic.STATUS])

    async def heartbeat(self, *, timeout: float) -> bool:
        """Check that the server responds, and return whether semi-sync has changed since the last poll."""
        return await self._heartbeat.has_changed(self.connection, self._semi_sync_source, timeout=timeout)

    def quiet_heartbeat(self) -> QuietCommand:
        return self._heartbeat.quiet_command(self._semi_sync_source)

    @property
    def _semi_sync_source(self) -> Instance | None:
        """Return the last poll if it shows the semi-sync source plugin, and the status can be read."""
        known = self._last[1] if self._last is not None else None
        return (
            known
            if known and known.semi_sync_master_wait_point and Topic.STATUS not in self._refusals
            else None
        )

    async def _run(
        self, queries: Sequence[PollQuery], timeout: float, before: Sequence[str] = ()
    ) -> dict[Topic, list[Row]]:
        """Run the queries in one round trip, and return their rows by topic."""
        known: list[Result | None] = [None] * len(before)
        for query in queries:
            known += self._results.get(query.topic) or [None] * query.result_sets
        sql = "; ".join([*before, batch_statement(tuple(queries))])
        results = await self.connection.query_texts(sql, timeout=timeout, known=known)
        self._batch = queries, results
        answers, index = {}, len(before)
        for query in queries:
            self._results[query.topic] = results[index : index + query.result_sets]
            answers[query.topic] = results[index].rows
            index += query.result_sets
        return answers

    def _is_reported(self, topic: Topic) -> bool:
        """Return whether a failure of the topic's query is reported. Some matter only on certain servers.

        If the group query fails, a group member looks like a standalone server. Only a channel without
        auto-positioning, on a server with GTIDs enabled, can assign GTIDs to anonymous transactions.
        """
        if topic is Topic.GROUP:
            values = named_values(self._answers.get(Topic.PLUGINS, []))
            return bool(values.get("group_replication_group_name"))
        if topic is Topic.APPLIERS:
            has_gtids = self._answers[Topic.VARIABLES][0].get("gtid_mode") == "ON"
            return has_gtids and any(str(row["Auto_Position"]) == "0" for row in self._async_channel_rows())
        return not any(query.is_quiet for query in self._queries if query.topic is topic)

    def _async_channel_rows(self) -> list[Row]:
        rows = self._answers.get(Topic.CHANNELS, [])
        return [row for row in rows if not str(row.get("Channel_Name")).startswith(GROUP_CHANNELS)]

    async def _run_separately(self, due: Sequence[PollQuery], timeout: float) -> None:
        """Run the queries separately to find the failing ones. Raises PartialPollError for required ones."""
        errors: list[StatementError] = []
        basics_read = False
        for query in due:
            try:
                self._answers |= await self._run_or_fallback(query, timeout)
                basics_read = basics_read or query.topic is Topic.VARIABLES
                self._refusals.pop(query.topic, None)
            except StatementError as error:
                text = f"{query.statement.split(' FROM ')[0][:60]}: {error.text}"
                refusal = StatementError(error.key, text, error.errno)
                if query.is_vital:
                    errors.append(refusal)
                else:
                    self._answers.setdefault(query.topic, [])
                    self._refusals[query.topic] = refusal.reason
        if errors:
            raise PartialPollError(errors, basics_read=basics_read)

    async def _run_or_fallback(self, query: PollQuery, timeout: float) -> dict[Topic, list[Row]]:
        try:
            return await self._run([query], timeout)
        except StatementError as refusal:
            if not query.fallback:
                raise
            fallback = query.as_fallback()
            try:
                answer = await self._run([fallback], timeout)
            except StatementError:
                raise refusal from None
        self._queries = tuple(fallback if other is query else other for other in self._queries)
        return answer


def _users_of(channels: Sequence[Row]) -> list[object]:
    return [row.get("Source_User", row.get("Master_User")) for row in channels]


@lru_cache(maxsize=256)
def _without_events(queries: tuple[PollQuery, ...]) -> tuple[PollQuery, ...]:
    return tuple(query for query in queries if query.topic is not Topic.EVENTS)


@lru_cache(maxsize=256)
def _packet_of(queries: tuple[PollQuery, ...]) -> bytes:
    return query_packet(batch_statement(queries))
