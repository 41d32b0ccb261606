"""Drops the findings that a downtime, a maintenance or a running operation explains."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from services.analysis.catalog import Consequence, Severity
from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import joined
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey

_Code = AnalysisCode
_NEVER_PLANNED = frozenset(
    {
        _Code.SECOND_WRITER, _Code.MASTER_LOST_DATA, _Code.COMMITS_BLOCKED, _Code.LOCKED_SEMI_SYNC_MASTER,
        _Code.MASTER_WITH_STUCK_COMMITS,
    }
)  # fmt: skip
"""No downtime explains these: clients are waiting for a master that is up, or data is being damaged."""
_DURING_A_SWITCH = frozenset({_Code.NO_WRITEABLE_MASTER, _Code.SECOND_WRITER})
"""The polls of the old and the new master can be from either side of the switch."""
_SIGNS_OF_WRITES = (_Code.WRITABLE_REPLICA, _Code.ERRANT_GTID)
_NOT_BY_REPLICAS = frozenset(
    {
        _Code.MISSING_PRIVILEGES, _Code.FAILOVER_HELD_BACK, _Code.UNROUTED_SUCCESSOR, _Code.REPLICATION_LOGIN,
        _Code.LOGIN_NOT_STORED, _Code.RESTARTS_HELD_BACK, _Code.SILENT_PROXY,
    }
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class SlowSwitch:
    """A failover or takeover that has taken more than a few seconds."""

    uid: str
    name: str
    waits_for: str
    failed: InstanceKey = NO_KEY
    """The master that a failover is replacing."""

    def __str__(self) -> str:
        return f"the {self.name} is " + (
            f"waiting for this step: {self.waits_for}" if self.waits_for else "running"
        )

    def explain(self, finding: Finding) -> Finding:
        """Add the switch to a finding about the outage that it has yet to end."""
        if finding.consequence is Consequence.NO_MASTER:
            return replace(finding, detail=joined((str(self), finding.detail)))
        if self.is_about_old_master(finding):
            return replace(finding, detail=joined((str(self), finding.detail)), remedy=self._remedy)
        if finding.code is not _Code.NO_WRITEABLE_MASTER:
            return finding
        return replace(finding, reason=f"no server is writable, and {self}", remedy=self._remedy)

    def is_about_old_master(self, finding: Finding) -> bool:
        """Return whether the finding shows that the failover has promoted a replica, but has not ended."""
        return finding.server == self.failed and finding.code in (_Code.LOST_REPLICA, _Code.DEPOSED_MASTER)

    def returned_master_findings(self, master: Instance, others: Sequence[Finding]) -> Iterator[Finding]:
        """Report a master that is up again while its failover keeps the replicas' IO threads stopped."""
        is_reported = any(finding.severity is Severity.CRITICAL for finding in others)
        if master.key == self.failed and master.is_last_check_valid and not is_reported:
            reason = f"{master.key} is reachable again, but has no replica while {self}"
            yield Finding(_Code.MASTER_CUT_OFF_FROM_REPLICAS, master.key, reason, self._remedy)

    @property
    def _remedy(self) -> str:
        return f"wait, because it continues by itself; `orchestray explain {self.uid}` shows its steps"


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedWork:
    """The operations that are running in a cluster. Downtimes and maintenance are read from its servers."""

    is_switching: bool = False
    """Whether a takeover or a failover is changing the roles of the servers."""
    slow_switch: SlowSwitch | None = None
    """It no longer explains why no server takes writes."""
    is_automatic: bool = False
    """Whether a leader may change the cluster by itself."""
    subjects: frozenset[InstanceKey] = frozenset()
    """The servers that are being moved, rejoined or rebuilt."""

    def unexplained(
        self, findings: Sequence[Finding], master: Instance | None, servers: Sequence[Instance]
    ) -> Iterator[Finding]:
        away = self.subjects | {peer.key for peer in servers if peer.maintenance or _is_in_downtime(peer)}
        # A replica that can neither be promoted nor acknowledge is not missed.
        is_short = any(
            server.key in away and not (server.sql_delay_seconds or server.has_replication_filters)
            for server in servers
        )
        written = _written_replicas(findings) - self.subjects
        if self.slow_switch is not None and master is not None:
            yield from self.slow_switch.returned_master_findings(master, findings)
        for finding in findings:
            # No work on a server repairs its readers, and a slow failover is no longer planned work.
            if finding.code is _Code.EXPOSED_READERS or (
                self.slow_switch is not None and self.slow_switch.is_about_old_master(finding)
            ):
                is_explained = False
            elif finding.code in _SIGNS_OF_WRITES and finding.server in written:
                is_explained = self.is_switching
            elif finding.severity is Severity.CRITICAL:
                is_paused = master is not None and finding.server == master.key and _is_in_downtime(master)
                is_brief = self.is_switching and self.slow_switch is None
                is_explained = (
                    (is_paused and finding.code not in _NEVER_PLANNED and self.slow_switch is None)
                    or (is_brief and finding.code in _DURING_A_SWITCH)
                    or (
                        finding.code is _Code.SECOND_WRITER
                        and _is_being_rebuilt(finding, servers, self.subjects)
                    )
                )
            else:
                is_missed = (
                    finding.consequence is Consequence.FAILOVER and finding.code not in _NOT_BY_REPLICAS
                )
                is_explained = self.is_switching or finding.server in away or (is_short and is_missed)
            if not is_explained:
                yield finding if self.slow_switch is None else self.slow_switch.explain(finding)


def _is_being_rebuilt(
    finding: Finding, servers: Sequence[Instance], subjects: frozenset[InstanceKey]
) -> bool:
    """A running rebuild fences a copy that has started writable, and fails if it has taken writes."""
    return finding.server in subjects and any(
        server.key == finding.server and server.is_being_rebuilt for server in servers
    )


def _written_replicas(findings: Sequence[Finding]) -> set[InstanceKey]:
    """Return the replicas that are writable and have taken writes, which no downtime explains."""
    writable, errant = ({item.server for item in findings if item.code is code} for code in _SIGNS_OF_WRITES)
    return writable & errant


def _is_in_downtime(server: Instance) -> bool:
    """Return whether an operator began the downtime. That of a rebuild remains after the rebuild fails."""
    return server.is_downtimed and not (server.is_lost_in_recovery or server.is_being_rebuilt)


NO_WORK = PlannedWork()
