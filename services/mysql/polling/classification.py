"""Runs the configured queries that detect a server's data center, region, alias, promotion rule and lag.

The queries are user-supplied SQL and may fail or hang. They therefore run in a separate task on a separate
connection, and only while polls succeed. Only polls determine whether the server is up. A failing query keeps
its last result, except for the lag query, which falls back to the lag reported by the replication channel.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

import structlog
from msgspec import structs

from services.host.timeouts import wait_for
from services.model.backoff import Backoff
from services.model.classification import RULES_BY_QUERY
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.model.progress import Progress
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError
from services.mysql.protocol.column_values import decoded_values
from services.mysql.protocol.reserved_connection import is_reserved
from services.mysql.protocol.session_state import USER_QUERIES

_LAG = "replication_lag_seconds"
_LAG_MAX = 2**63 - 1  # reports carry 64-bit integers
_CLASSES_SECONDS = 10.0
_PAUSE_MAX_SECONDS = 60.0
_TEXT_CHARS_MAX = 128
_PRIORITY_MAX = 2**31 - 1
_SERVER_FRACTION = 0.8
"""The fraction of the timeout after which the server aborts a query, so that the connection stays usable."""
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassifyingQueries:
    """The SQL that sets each ``Instance`` field, or "" if unset. Each query returns a single value."""

    replication_lag_seconds: str = ""
    data_center: str = ""
    region: str = ""
    physical_environment: str = ""
    instance_alias: str = ""
    suggested_cluster_alias: str = ""
    detected_cluster_domain: str = ""
    detected_promotion_rule: str = ""
    semi_sync_priority: str = ""
    using_pseudo_gtid: str = ""

    def __bool__(self) -> bool:
        return any(getattr(self, field.name) for field in fields(self))

    @property
    def non_lag_queries(self) -> dict[str, str]:
        """Return the configured queries other than the lag query. They run less often than the lag query."""
        queries = {field.name: getattr(self, field.name) for field in fields(self) if field.name != _LAG}
        return {name: query for name, query in queries.items() if query}


def _parse_text(value: Any) -> str:
    return "" if value is None else str(value)[:_TEXT_CHARS_MAX]


def _parse_lag(value: Any) -> int | None:
    return None if value is None else min(max(0, int(float(value))), _LAG_MAX)


def _parse_promotion_rule(value: Any) -> str:
    """Parse a promotion rule. Raises ValueError if it is unknown or can only be registered by an operator."""
    rule = _parse_text(value)
    if rule and rule not in RULES_BY_QUERY:
        raise ValueError(f"{rule!r} is not one of {', '.join(sorted(RULES_BY_QUERY))}")
    return rule


def _parse_priority(value: Any) -> int:
    number = 0 if value is None else int(value)
    if not 0 <= number <= _PRIORITY_MAX:
        raise ValueError(f"{number} is not a valid semi-sync priority: use 0 (asynchronous) or greater")
    return number


def _parse_flag(value: Any) -> bool:
    return str(value) == "1"


_PARSERS: dict[str, Callable[[Any], Any]] = {
    _LAG: _parse_lag,
    "detected_promotion_rule": _parse_promotion_rule,
    "semi_sync_priority": _parse_priority,
    "using_pseudo_gtid": _parse_flag,
}
"""The parsers for results that are not plain strings."""
_NOT_GRANTED = frozenset({1044, 1142, 1143})
"""The error numbers for denied access to a database, a table and a column."""
_KEYS = {
    "replication_lag_seconds": "ReplicationLagQuery",
    "data_center": "DetectDataCenterQuery",
    "region": "DetectRegionQuery",
    "physical_environment": "DetectPhysicalEnvironmentQuery",
    "instance_alias": "DetectInstanceAliasQuery",
    "suggested_cluster_alias": "DetectClusterAliasQuery",
    "detected_cluster_domain": "DetectClusterDomainQuery",
    "detected_promotion_rule": "DetectPromotionRuleQuery",
    "semi_sync_priority": "DetectSemiSyncEnforcedQuery",
    "using_pseudo_gtid": "DetectPseudoGTIDQuery",
}
"""The configuration key of each query."""


def _describe_error(error: Exception) -> str:
    """Describe a query error in the same words for every server, so that it is reported only once.

    The generic advice for the error number is omitted, because it does not apply to user-supplied queries.
    """
    if not isinstance(error, MySQLError):
        return str(error)
    if error.errno in _NOT_GRANTED:
        return f"{error.text} (grant the MySQLTopologyUser account SELECT on the tables that the query reads)"
    return error.text


class _UserQueryConnection(Connection):
    session_setup = USER_QUERIES


class Classifier:
    """Runs the lag query on one server every ``pause`` seconds, and the other queries less often.

    ``on_change`` is called when a result other than the lag changes. ``lifetime`` is the maximum age of the
    connection in seconds; 0 means unlimited.
    """

    def __init__(
        self,
        key: InstanceKey,
        login: Login,
        queries: ClassifyingQueries,
        *,
        pause: float,
        timeout: float,
        on_change: Callable[[], None],
        lifetime: float = 0.0,
    ) -> None:
        self.has_run = False
        self._key = key
        self._login = login
        self._queries = queries
        self._pause = pause
        self._timeout = timeout
        self._lifetime = lifetime
        self._on_change = on_change
        self._polled = asyncio.Event()
        self._connection: Connection | None = None
        self._has_reserved_place = False
        self._detected: dict[str, Any] = {}
        self._detected_at = float("-inf")
        self._lag: int | None = None
        self._has_lag = False
        self._errors: dict[str, str] = {}

    def poll_succeeded(self) -> None:
        """Allow the next round of queries, because the server has just responded to a poll."""
        self._polled.set()

    @property
    def detected_fields(self) -> frozenset[str]:
        return frozenset(self._detected)

    @property
    def complaint(self) -> str:
        """Return a description of the failing queries and their errors, or "" if there are none."""
        return "; ".join(
            f"{_KEYS[name]} failed: {reason}" for name, reason in self._errors.items() if name in _KEYS
        )

    @property
    def state(self) -> tuple[object, ...]:
        """Return all that the queries contribute to a poll, except the lag."""
        return *self._detected.items(), *self._errors.items()

    def applied(self, instance: Instance) -> Instance:
        results = dict(self._detected)
        if self._has_lag:
            results[_LAG] = self._lag
        return with_fields(instance, results) if results else instance

    def with_lag(self, progress: Progress) -> Progress:
        return structs.replace(progress, replication_lag_seconds=self._lag) if self._has_lag else progress

    async def run(self) -> None:
        """Run the queries repeatedly until the task is cancelled."""
        backoff = Backoff(min(2 * self._pause, _PAUSE_MAX_SECONDS), _PAUSE_MAX_SECONDS)
        try:
            while True:
                await self._polled.wait()
                self._polled.clear()
                try:
                    await self._run_queries()
                    if self._has_reserved_place:
                        self._disconnect()
                    backoff.reset()
                    pause = self._pause
                except MySQLError as error:
                    self._has_lag = False
                    self._record_error("connection", error)
                    self._disconnect()
                    pause = backoff.next()
                self.has_run = True
                await asyncio.sleep(pause)
        finally:
            self._disconnect()

    async def query_once(self) -> None:
        """Run the queries once for a waiting caller. Results obtained before an error are kept."""
        try:
            await wait_for(self._run_queries(), self._timeout)
        except MySQLError as error:
            self._record_error("connection", error)
        except TimeoutError:
            self._record_error("connection", TimeoutError(f"the queries timed out after {self._timeout:g} s"))
        finally:
            self._disconnect()

    async def _run_queries(self) -> None:
        if self._connection is not None and self._connection.is_older(self._lifetime):
            self._disconnect()
        if self._connection is None or self._connection.closed:
            self._connection = await _UserQueryConnection.open(self._key, self._login, timeout=self._timeout)
            self._has_reserved_place = await is_reserved(self._connection, timeout=self._timeout)
            # Have the server abort a query too, so that it holds no locks once the client stops waiting.
            seconds = self._timeout * _SERVER_FRACTION
            limit = (
                f"SET SESSION /*!50708 max_execution_time={int(seconds * 1000)} */ "
                f"/*M!100101 max_statement_time={seconds:.3f} */"
            )
            with contextlib.suppress(StatementError):  # older servers have neither variable
                await self._connection.query(limit, timeout=self._timeout)
        if self._queries.replication_lag_seconds:
            self._has_lag, self._lag = await self._fetch_value(_LAG, self._queries.replication_lag_seconds)
        if time.monotonic() - self._detected_at < _CLASSES_SECONDS:
            return
        before = dict(self._detected)
        for name, query in self._queries.non_lag_queries.items():
            has_value, value = await self._fetch_value(name, query)
            if has_value:
                self._detected[name] = value
        self._detected_at = time.monotonic()
        if self._detected != before:
            self._on_change()

    async def _fetch_value(self, name: str, query: str) -> tuple[bool, Any]:
        """Run a query and return ``(has_value, value)``. No rows count as an empty value, except for lag."""
        assert self._connection is not None
        try:
            rows = (await self._connection.query(query, timeout=self._timeout))[-1]
            value = decoded_values(rows[0])[0] if rows else None
            reader: Callable[[Any], Any] = _PARSERS.get(name, _parse_text)
            read = reader(value)
        except (StatementError, ValueError, OverflowError, TypeError, IndexError) as error:
            self._record_error(name, error)
            return False, None
        self._errors.pop(name, None)
        return bool(rows) or name != _LAG, read

    def _record_error(self, name: str, error: Exception) -> None:
        """Record a query error, and log it only if it differs from the query's previous error."""
        reason = _describe_error(error)
        if self._errors.get(name) != reason:
            self._errors[name] = reason
            _log.warning(
                "a configured detection query failed", instance=str(self._key), of=name, reason=reason
            )

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.abort()
            self._connection = None
