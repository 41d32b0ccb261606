"""Runs the queries of the configuration that classify a server: data center, region, alias, promotion rule,
lag.

They are the operator's own SQL and may fail or hang. So they run in a task and on a connection of their own,
and only while the server answers its polls: whether it is alive is judged by the polls alone. While a query
fails, its last result stays, except for the lag, which is then that of the replication channel again.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

import structlog

from services.host.timeouts import wait_for
from services.model.backoff import Backoff
from services.model.classification import RULES_BY_QUERY
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import MySQLError, StatementError

__all__ = ["Classifier", "ClassifyingQueries"]

_LAG = "replication_lag_seconds"
_CLASSES_SECONDS = 10.0
_PAUSE_MAX_SECONDS = 60.0
_TEXT_CHARS_MAX = 128
_PRIORITY_MAX = 2**31 - 1
_SERVER_SHARE = 0.8
"""Of the time-out: the server stops the query before we give up, so that the connection stays."""
_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassifyingQueries:
    """The queries, by the field of the instance that they set. Each returns one row with one column. "" for
    none."""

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
    def classes(self) -> dict[str, str]:
        """The queries that run less often than that for the lag."""
        queries = {field.name: getattr(self, field.name) for field in fields(self) if field.name != _LAG}
        return {name: query for name, query in queries.items() if query}


def _text(value: Any) -> str:
    return "" if value is None else str(value)[:_TEXT_CHARS_MAX]


def _lag(value: Any) -> int | None:
    return None if value is None else max(0, int(float(value)))


def _rule(value: Any) -> str:
    """Raises ValueError for a word that is unknown, or that only operators may register."""
    rule = _text(value)
    if rule and rule not in RULES_BY_QUERY:
        raise ValueError(f"{rule!r} is none of {', '.join(sorted(RULES_BY_QUERY))}")
    return rule


def _priority(value: Any) -> int:
    number = 0 if value is None else int(value)
    if not 0 <= number <= _PRIORITY_MAX:
        raise ValueError(f"{number} is not a semi-sync priority: 0 (asynchronous) or greater")
    return number


def _is_one(value: Any) -> bool:
    return str(value) == "1"


_READ: dict[str, Callable[[Any], Any]] = {
    _LAG: _lag,
    "detected_promotion_rule": _rule,
    "semi_sync_priority": _priority,
    "using_pseudo_gtid": _is_one,
}
"""How the values are converted that are not just texts."""
_NOT_GRANTED = frozenset({1044, 1142, 1143})
"""Access denied to a database, a table, a column."""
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
"""The queries by their keys in the configuration."""


def _reason(error: Exception) -> str:
    """The same text on all servers, so that it is reported once. The general advice for an error does not fit
    the operator's own queries."""
    if not isinstance(error, MySQLError):
        return str(error)
    if error.errno in _NOT_GRANTED:
        return f"{error.text} (grant the account of MySQLTopologyUser SELECT on what the query reads)"
    return error.text


class Classifier:
    """Queries one server: its lag every ``pause`` seconds, the rest less often. ``on_change`` is called when
    a value of the rest has changed."""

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
        """``lifetime`` of the connection in seconds; 0: unlimited."""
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
        self._detected: dict[str, Any] = {}
        self._detected_at = float("-inf")
        self._lag: int | None = None
        self._has_lag = False
        self._complaints: dict[str, str] = {}

    def poll_succeeded(self) -> None:
        """The server has just answered a poll."""
        self._polled.set()

    @property
    def detected_fields(self) -> frozenset[str]:
        """The fields that the queries have set so far."""
        return frozenset(self._detected)

    @property
    def complaint(self) -> str:
        """The queries that fail, with reasons, or "" if none does."""
        return "; ".join(
            f"{_KEYS[name]} fails: {reason}" for name, reason in self._complaints.items() if name in _KEYS
        )

    def applied(self, instance: Instance) -> Instance:
        """``instance``, as a poll read it, with the results of the queries."""
        results = dict(self._detected)
        if self._has_lag:
            results[_LAG] = self._lag
        return with_fields(instance, results) if results else instance

    async def run(self) -> None:
        """Query until cancelled."""
        backoff = Backoff(min(2 * self._pause, _PAUSE_MAX_SECONDS), _PAUSE_MAX_SECONDS)
        try:
            while True:
                await self._polled.wait()
                self._polled.clear()
                try:
                    await self._query()
                    backoff.reset()
                    pause = self._pause
                except MySQLError as error:
                    self._has_lag = False
                    self._complain("connection", error)
                    self._drop()
                    pause = backoff.next()
                self.has_run = True
                await asyncio.sleep(pause)
        finally:
            self._drop()

    async def query_once(self) -> None:
        """For a first result that a caller waits for. Results before a failure are used."""
        try:
            await wait_for(self._query(), self._timeout)
        except MySQLError as error:
            self._complain("connection", error)
        except asyncio.TimeoutError:
            self._complain("connection", TimeoutError(f"not all finished within {self._timeout:g} s"))
        finally:
            self._drop()

    async def _query(self) -> None:
        if self._connection is not None and self._connection.is_older(self._lifetime):
            self._drop()
        if self._connection is None or self._connection.closed:
            self._connection = await Connection.open(self._key, self._login, timeout=self._timeout)
            with contextlib.suppress(
                StatementError
            ):  # MySQL only: a query that we no longer wait for ends there too
                limit = f"SET SESSION max_execution_time={int(self._timeout * _SERVER_SHARE * 1000)}"
                await self._connection.query(limit, timeout=self._timeout)
        if self._queries.replication_lag_seconds:
            self._has_lag, self._lag = await self._value(_LAG, self._queries.replication_lag_seconds)
        if time.monotonic() - self._detected_at < _CLASSES_SECONDS:
            return
        before = dict(self._detected)
        for name, query in self._queries.classes.items():
            has_value, value = await self._value(name, query)
            if has_value:
                self._detected[name] = value
        self._detected_at = time.monotonic()
        if self._detected != before:
            self._on_change()

    async def _value(self, name: str, query: str) -> tuple[bool, Any]:
        """Whether the query has a result, and which. No row is an empty result, but for the lag it is
        none."""
        assert self._connection is not None
        try:
            rows = (await self._connection.query(query, timeout=self._timeout))[-1]
            value = next(iter(rows[0].values())) if rows else None
            reader: Callable[[Any], Any] = _READ.get(name, _text)
            read = reader(value)
        except (StatementError, ValueError, OverflowError, TypeError, IndexError) as error:
            self._complain(name, error)
            return False, None
        self._complaints.pop(name, None)
        return bool(rows) or name != _LAG, read

    def _complain(self, name: str, error: Exception) -> None:
        """Log each reason once, although the query runs repeatedly."""
        reason = _reason(error)
        if self._complaints.get(name) != reason:
            self._complaints[name] = reason
            _log.warning(
                "a query of the configuration fails", instance=str(self._key), of=name, reason=reason
            )

    def _drop(self) -> None:
        if self._connection is not None:
            self._connection.abort()
            self._connection = None
