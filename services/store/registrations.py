"""Stores server registrations: promotion rules, downtime, maintenance and unresolved hostnames.

It also stores the switches that disable automatic recoveries. ``expiry`` deletes expired rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Table, bindparam, delete, exists, or_, select

from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.records.registrations import (
    CandidateRule,
    Downtime,
    HostnameUnresolve,
    Maintenance,
    RecoveriesDisabled,
)
from services.store.audit import change_with_audit, upsert_with_audit, write_audit_entries
from services.store.database import StorePart
from services.store.recovery_switches import active_switches, expired_switches, switch_deletion, switch_row
from services.store.rows import has_id, is_server, key_columns, key_of
from services.store.schema import (
    DOWNTIMES,
    HOSTNAME_UNRESOLVES,
    MAINTENANCES,
    POOL_MEMBERS,
    PROMOTION_RULES,
    SETTINGS,
)

_GLOBAL = RecoveriesDisabled()

# Built once, because building a statement takes longer than running it.
_RULES = (
    select(PROMOTION_RULES)
    .where(PROMOTION_RULES.c.expires_at > bindparam("now"))
    .order_by(PROMOTION_RULES.c.host, PROMOTION_RULES.c.port)
)
_DOWNTIMES = (
    select(DOWNTIMES)
    .where(DOWNTIMES.c.ends_at > bindparam("now"), DOWNTIMES.c.begins_at <= bindparam("now"))
    .order_by(DOWNTIMES.c.host, DOWNTIMES.c.port)
)
_MAINTENANCES = (
    select(MAINTENANCES).where(MAINTENANCES.c.ends_at > bindparam("now")).order_by(MAINTENANCES.c.id)
)
_UNRESOLVES = (
    select(HOSTNAME_UNRESOLVES)
    .where(HOSTNAME_UNRESOLVES.c.expires_at > bindparam("now"))
    .order_by(HOSTNAME_UNRESOLVES.c.host)
)


@dataclass(frozen=True, slots=True)
class _ExpiryRule:
    """The expiry rule of a table. ``message`` builds the audit text; duplicates per server are merged."""

    table: Table
    end: str
    audit_type: str
    message: Callable[[Any], str]
    of_server: bool = True


_EXPIRY_RULES = (
    _ExpiryRule(PROMOTION_RULES, "expires_at", "expire-candidate", lambda row: str(row.promotion_rule)),
    _ExpiryRule(
        DOWNTIMES, "ends_at", "expire-downtime", lambda row: f"owner: {row.owner}, reason: {row.reason}"
    ),
    _ExpiryRule(
        MAINTENANCES,
        "ends_at",
        "expire-maintenance",
        lambda row: f"maintenance {row.id}, owner: {row.owner}, reason: {row.reason}",
    ),
    _ExpiryRule(
        HOSTNAME_UNRESOLVES,
        "expires_at",
        "expire-hostname-unresolve",
        lambda row: f"{row.host} is not known as {row.unresolved_host} any more",
        of_server=False,
    ),
    _ExpiryRule(POOL_MEMBERS, "expires_at", "expire-pool", lambda row: f"pool {row.pool}", of_server=False),
)

_EXPIRED = select(1).where(
    or_(*(exists().where(rule.table.c[rule.end] <= bindparam("now")) for rule in _EXPIRY_RULES))
)


def is_any_over(connection: Connection, now: str) -> bool:
    has_expired_row = connection.execute(_EXPIRED, {"now": now}).scalar() is not None
    return has_expired_row or bool(expired_switches(connection, now))


def delete_expired(connection: Connection, now: str) -> int:
    """Delete the registrations that have expired by ``now``. Returns the number of audit entries written."""
    entries: Counter[AuditEntry] = Counter()
    for rule in _EXPIRY_RULES:
        is_expired = rule.table.c[rule.end] <= now
        for row in connection.execute(select(rule.table).where(is_expired).order_by(*rule.table.primary_key)):
            key = key_of(row) if rule.of_server else NO_KEY
            entries[AuditEntry(at=now, type=rule.audit_type, instance=key, message=rule.message(row))] += 1
        connection.execute(delete(rule.table).where(is_expired))
    for off in expired_switches(connection, now):
        connection.execute(switch_deletion(off.cluster_id))
        message = f"automatic recoveries are switched on again; they were off{off.details}"
        entries[AuditEntry(at=now, type="enable-recoveries", message=message)] += 1
    write_audit_entries(connection, list(entries))
    return len(entries)


class RegistrationStore(StorePart):
    """Stores registrations per server. Those expired by ``now`` are not listed, and ``expire`` deletes them.

    A method that takes ``audit`` writes that entry in the same transaction, if it changed anything.
    """

    # promotion rules

    async def register_candidate(self, rule: CandidateRule, audit: AuditEntry | None = None) -> None:
        """Register a promotion rule, replacing the server's previous rule."""
        row = {
            **key_columns(rule.key),
            "promotion_rule": rule.promotion_rule,
            "last_suggested": rule.last_suggested,
            "expires_at": rule.expires_at,
        }

        await self._database.write(upsert_with_audit(PROMOTION_RULES, row, audit))

    async def candidates(self, now: str) -> tuple[CandidateRule, ...]:
        return await self._read_rows(_RULES, _rule_from_row, {"now": now})

    # downtime

    async def begin_downtime(self, downtime: Downtime, audit: AuditEntry | None = None) -> None:
        """Begin a downtime, replacing the server's previous downtime."""
        row = {
            **key_columns(downtime.key),
            "owner": downtime.owner,
            "reason": downtime.reason,
            "begins_at": downtime.begins_at,
            "ends_at": downtime.ends_at,
        }

        await self._database.write(upsert_with_audit(DOWNTIMES, row, audit))

    async def end_downtime(self, key: InstanceKey, audit: AuditEntry | None = None) -> bool:
        """End a server's downtime. Returns whether the server had one."""
        statement = delete(DOWNTIMES).where(is_server(DOWNTIMES, key))
        return await self._database.write(change_with_audit(statement, audit))

    async def downtimes(self, now: str) -> tuple[Downtime, ...]:
        """Return the downtimes in effect at ``now``, sorted by server."""
        return await self._read_rows(_DOWNTIMES, _downtime_from_row, {"now": now})

    # maintenance

    async def begin_maintenance(self, maintenance: Maintenance, audit: AuditEntry | None = None) -> int:
        """Begin maintenance and return its id. Returns 0 and changes nothing if it is already in effect."""
        table = MAINTENANCES
        of_server = is_server(table, maintenance.key)
        row = {
            **key_columns(maintenance.key),
            "owner": maintenance.owner,
            "reason": maintenance.reason,
            "begins_at": maintenance.begins_at,
            "ends_at": maintenance.ends_at,
        }

        def work(connection: Connection) -> int:
            active = select(table.c.id).where(of_server, table.c.ends_at > maintenance.begins_at)
            if connection.execute(active).scalar() is not None:
                return 0
            connection.execute(delete(table).where(of_server))
            connection.execute(table.insert(), [row])
            write_audit_entries(connection, [audit])
            return int(connection.execute(select(table.c.id).where(of_server)).scalar_one())

        return await self._database.write(work)

    async def end_maintenance(
        self, key: InstanceKey, audit: AuditEntry | None = None, *, number: int | None = None
    ) -> bool:
        """End a server's maintenance, only if its id is ``number`` when given. Returns whether one ended."""
        table = MAINTENANCES
        statement = delete(table).where(is_server(table, key))
        if number is not None:
            statement = statement.where(has_id(table, number))
        return await self._database.write(change_with_audit(statement, audit))

    async def maintenances(self, now: str) -> tuple[Maintenance, ...]:
        """Return the maintenance periods in effect at ``now``, oldest first."""
        return await self._read_rows(_MAINTENANCES, _maintenance_from_row, {"now": now})

    # unresolved hostnames

    async def register_unresolve(self, unresolve: HostnameUnresolve, audit: AuditEntry | None = None) -> None:
        """Register a host's unresolved hostname, replacing any previous one."""
        row = {
            "host": unresolve.hostname,
            "unresolved_host": unresolve.unresolved_hostname,
            "registered_at": unresolve.registered_at,
            "expires_at": unresolve.expires_at,
        }

        await self._database.write(upsert_with_audit(HOSTNAME_UNRESOLVES, row, audit))

    async def deregister_unresolve(self, hostname: str, audit: AuditEntry | None = None) -> bool:
        """Delete a host's unresolved hostname. Returns whether one was registered."""
        statement = delete(HOSTNAME_UNRESOLVES).where(HOSTNAME_UNRESOLVES.c.host == hostname)
        return await self._database.write(change_with_audit(statement, audit))

    async def unresolves(self, now: str) -> tuple[HostnameUnresolve, ...]:
        return await self._read_rows(_UNRESOLVES, _unresolve_from_row, {"now": now})

    # expiry of registrations and pool members

    async def is_any_over(self, now: str) -> bool:
        """Return whether ``expire`` would delete anything."""
        return await self._database.read(lambda connection: is_any_over(connection, now))

    async def expire(self, now: str) -> int:
        """Delete expired registrations, with an audit entry for each. Returns the number of entries."""
        return await self._database.write(lambda connection: delete_expired(connection, now))

    # automatic recovery switches

    async def enable_recoveries(self, cluster_id: str = "", audit: AuditEntry | None = None) -> bool:
        """Enable automatic recoveries globally or for one cluster. Returns True if they were disabled."""
        return await self._database.write(change_with_audit(switch_deletion(cluster_id), audit))

    async def disable_recoveries(
        self, off: RecoveriesDisabled = _GLOBAL, audit: AuditEntry | None = None
    ) -> None:
        """Disable automatic recoveries. By default this applies to all clusters and does not expire."""
        await self._database.write(upsert_with_audit(SETTINGS, switch_row(off), audit))

    async def recoveries_off(self, now: str) -> tuple[RecoveriesDisabled, ...]:
        """Return the switches that disable automatic recoveries, with the global switch first."""
        return await self._database.read(lambda connection: active_switches(connection, now))

    async def recoveries_enabled(self, now: str = "") -> bool:
        """Return whether recoveries are enabled globally. Without ``now``, expiry times are ignored."""
        return all(switch.cluster_id for switch in await self.recoveries_off(now))


def _rule_from_row(row: Any) -> CandidateRule:
    return CandidateRule(
        key=key_of(row),
        promotion_rule=row.promotion_rule,
        last_suggested=row.last_suggested,
        expires_at=row.expires_at,
    )


def _downtime_from_row(row: Any) -> Downtime:
    return Downtime(
        key=key_of(row), owner=row.owner, reason=row.reason, begins_at=row.begins_at, ends_at=row.ends_at
    )


def _maintenance_from_row(row: Any) -> Maintenance:
    return Maintenance(
        id=row.id,
        key=key_of(row),
        owner=row.owner,
        reason=row.reason,
        begins_at=row.begins_at,
        ends_at=row.ends_at,
    )


def _unresolve_from_row(row: Any) -> HostnameUnresolve:
    return HostnameUnresolve(
        hostname=row.host,
        unresolved_hostname=row.unresolved_host,
        registered_at=row.registered_at,
        expires_at=row.expires_at,
    )
