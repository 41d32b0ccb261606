"""Collects the evidence for the delete gate from the servers and the store, and saves extra transactions."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from services.changes.cluster_view import ClusterView
from services.changes.errors import ChangeRefusedError
from services.changes.runner import ChangeRunner
from services.changes.saved_transactions import SavedTransactions, SaveError, TransactionSaver, report_saved
from services.changes.steps.replication_account import ReplicationAccount
from services.cluster_record.reused_gtids import orphaned_transactions, purged_on
from services.config.filters import endpoint_matches
from services.healing.failover_history import FailoverRecord, promotions_since, read_failover
from services.healing.lost_servers import Loss, read_proof
from services.host.times import seconds_until, utc_now
from services.model.advice import Advice, Command
from services.model.advice_kinds import AdviceKind
from services.model.coordinates import NO_COORDINATES, BinlogCoordinates
from services.model.gtid_text import parse_gtids
from services.model.holdings import exclude_originated_on
from services.model.identity import identity_of
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.outside_readers import unpolled_replicas
from services.model.transactions import TransactionSet
from services.mysql.binlogs.binlog_gtids import read_binlog_start_gtids
from services.mysql.catalog import read_catalog
from services.mysql.connection import Login
from services.mysql.errors import MySQLError
from services.operations.progress import requested_by
from services.planning.rejoin.copy_checks import (
    clone_problems,
    emptied_tables,
    empty_donor_problems,
    incomplete_donor_problems,
    local_tables,
    physical_copy_problems,
    uncloned_tables,
)
from services.planning.rejoin.delete_evidence import (
    gtids_reused_since_restore,
    manual_changes,
    operator_pauses,
    shares_origin,
    special_replica_reasons,
    with_recorded_identity,
    with_reused_gtids,
)
from services.planning.rejoin.delete_gate import (
    MAX_WAITING_GROUPS,
    Condition,
    DeleteDecision,
    DeleteFacts,
    Writes,
    delete_gate,
    why_not_repeat,
)
from services.planning.rejoin.rebuild import REBUILD
from services.planning.rejoin.rejoin import extra_transactions, without_relay_log
from services.planning.rejoin.rewind import REWIND
from services.policies.polling import login

BY_POLICY = "RejoinPolicy"
"""The requester of automatic rejoins and rebuilds."""
_MAX_MEMBERS_TO_READ = 5


class RebuildPausedError(ChangeRefusedError):
    """Raised when a pause or the limit on concurrent rebuilds applies. The rebuild is retried soon."""


class UnclonableError(ChangeRefusedError):
    """Raised when CLONE would leave tables empty. The rebuild then needs a request with ``--accept-loss``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deletion:
    """The intent to delete the data or the relay log of ``target``."""

    target: InstanceKey
    cluster_id: str
    is_automatic: bool
    donor: InstanceKey = NO_KEY
    """The donor that was requested, if any."""
    accepts_loss: bool = False
    is_rewind: bool = False
    loss: Loss | None = None
    """How the server was separated from its cluster."""
    has_begun: bool = False
    """Whether an earlier attempt passed the delete gate and may already have deleted the data."""
    approved: str = ""
    """What that attempt was allowed to delete."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    facts: DeleteFacts
    files: tuple[str, ...] = ()
    uncloned: tuple[str, ...] | None = ()
    """The tables that the copy will leave empty, or None if they are unknown."""
    start: BinlogCoordinates = NO_COORDINATES
    """Where the first extra transaction begins in the server's own binary logs."""
    replication_user: str | None = None
    """The cluster's replication user, or None if the deletion leaves the server's binary logs alone."""


def loss_refusal(deletion: Deletion, why: str) -> ChangeRefusedError:
    """Return the refusal of a request that ``--accept-loss`` would let proceed."""
    name = REWIND if deletion.is_rewind else REBUILD
    command = Command(name, deletion.target, "--confirm --accept-loss", deletion.donor)
    way = f"to {name} it anyway, dump any data that you need, and add --accept-loss (?accept-loss=true): "
    return ChangeRefusedError(Advice("", f"{why}; {way}", command, kind=AdviceKind.LOSS_NOT_ACCEPTED))


class Deletions:
    """Runs the delete gate on the leader's event loop. Methods raise StoreError and ChangeRefusedError."""

    def __init__(self, runner: ChangeRunner) -> None:
        self._runner, self._store, self._saver = runner, runner.store, TransactionSaver()

    async def pauses(self, cluster_id: str, server: Instance, master: Instance) -> list[str]:
        """Return the reasons to pause a deletion: downtimes, maintenance and disabled recoveries."""
        switches = await self._store.registrations.recoveries_off(utc_now())
        is_off = any(switch.cluster_id in ("", cluster_id) for switch in switches)
        return [*operator_pauses(server, master), *(["recoveries are disabled"] if is_off else [])]

    async def check_pauses(self, deletion: Deletion, view: ClusterView) -> None:
        """Raise RebuildPausedError if a pause applies, before any slower evidence is collected."""
        refused = delete_gate(await self._current_facts(deletion, view)).refused
        if Condition.NOT_PAUSED in refused:
            raise RebuildPausedError(refused[Condition.NOT_PAUSED])

    async def decide(self, deletion: Deletion, view: ClusterView, evidence: Evidence) -> DeleteDecision:
        """Run the delete gate on the evidence and the latest polls. Raises ChangeRefusedError on refusal."""
        facts = await self._current_facts(deletion, view, evidence.facts)
        decision = delete_gate(
            replace(facts, unpolled_replicas=self.unpolled(deletion, view, evidence.replication_user))
        )
        refused = decision.refused
        if deletion.has_begun:
            if why := why_not_repeat(facts, deletion.approved):
                raise ChangeRefusedError(why)
            still_matter = refused.keys() & {Condition.COMPLETE_COPY, Condition.NOT_PAUSED}
            refused = {condition: refused[condition] for condition in still_matter}
        if not refused:
            return decision
        reasons = [
            *refused.values(),
            *(f"its extra transactions are saved in {file}" for file in evidence.files),
        ]
        if not deletion.is_automatic and not facts.emptied_tables:
            raise loss_refusal(deletion, "; ".join(reasons))
        if evidence.uncloned and Condition.COMPLETE_COPY in refused:
            raise UnclonableError("; ".join(reasons))
        if set(refused) == {Condition.NOT_PAUSED}:
            raise RebuildPausedError("; ".join(reasons))
        raise ChangeRefusedError("; ".join(reasons))

    def unpolled(self, deletion: Deletion, view: ClusterView, user: str | None) -> tuple[str, ...]:
        """Return the replicas outside the cluster whose source would lose its binary logs."""
        if user is None:
            return ()
        (target, _), settings = _target_and_master(deletion, view), self._runner.settings_of(view)
        filters = (*settings.DiscoveryIgnoreHostnameFilters, *settings.DiscoveryIgnoreReplicaHostnameFilters)
        is_ignored = partial(endpoint_matches, filters)
        return unpolled_replicas(target, view.with_strays, user, is_ignored)

    async def examine(
        self,
        deletion: Deletion,
        view: ClusterView,
        donor: InstanceKey,
        account: ReplicationAccount | None,
        *,
        dry_run: bool = False,
    ) -> Evidence:
        """Save extra transactions and collect evidence. With no donor, only the relay log is deleted."""
        evidence = Evidence(facts=await self._current_facts(deletion, view))
        if deletion.is_rewind or donor != NO_KEY:
            evidence = replace(evidence, replication_user=account.user if account else "")
        if not deletion.has_begun:
            failover = await read_failover(self._store, deletion.loss)
            evidence = await self._add_failover_history(evidence, deletion, view, failover)
            evidence = await self._save_extra(evidence, deletion, view, failover, account, dry_run=dry_run)
        if donor == NO_KEY:
            facts = replace(evidence.facts, local_tables=(), has_binlog_filter=False, copy_problems=())
            return replace(evidence, facts=facts)
        try:
            return await self._compare_catalogs(evidence, deletion, view, donor)
        except MySQLError as error:
            problem = f"cannot verify that the copy would be complete: {error}"
            return replace(evidence, facts=replace(evidence.facts, copy_problems=(problem,)), uncloned=None)

    async def _current_facts(
        self, deletion: Deletion, view: ClusterView, earlier: DeleteFacts | None = None
    ) -> DeleteFacts:
        target, master = _target_and_master(deletion, view)
        settings = self._runner.settings_of(view)
        pauses = await self.pauses(deletion.cluster_id, target, master)
        extra = extra_transactions(target, master)
        is_receiving = target.receiver_state is ThreadState.RUNNING
        if is_receiving and target.cluster_name == master.cluster_name and not deletion.is_automatic:
            extra = exclude_originated_on(extra, master, ())  # they are only newer than the master's poll
        if not deletion.has_begun:
            has_only_relay_log = extra and not extra_transactions(without_relay_log(target), master)
            pauses += manual_changes(target, master)
            if not has_only_relay_log:
                pauses += special_replica_reasons(target)
            is_rewinding = deletion.is_rewind and settings.RejoinPolicy == "auto"
            if deletion.is_rewind and not settings.RejoinByRewind:
                pauses.append("RejoinByRewind is false")
            if settings.RejoinPolicy != "rebuild" and not is_rewinding:
                pauses.append(f"RejoinPolicy is {settings.RejoinPolicy}")
        facts = DeleteFacts(
            is_automatic=deletion.is_automatic,
            accepts_loss=deletion.accepts_loss,
            server=identity_of(target),
            master_executed=identity_of(master).executed,
            extra=extra,
        )
        return replace(
            earlier or facts,
            server=facts.server,
            master_executed=facts.master_executed,
            extra=facts.extra,
            pauses=tuple(pauses),
            running_rebuilds=0
            if deletion.has_begun or deletion.is_rewind
            else await self._count_earlier_rebuilds(target.key),
            max_rebuilds=settings.RebuildConcurrencyMax,
        )

    async def _count_earlier_rebuilds(self, key: InstanceKey) -> int:
        """Count the running automatic rebuilds of all clusters that began before this server's."""
        running = [
            item.recovery.analysis_entry.analyzed_instance_key
            for item in await self._store.journal.open_recoveries()
            if item.recovery.type == REBUILD and requested_by(item.journal) in (BY_POLICY, None)
        ]
        return running.index(key) if key in running else len(running)

    async def _add_failover_history(
        self, evidence: Evidence, deletion: Deletion, view: ClusterView, failover: FailoverRecord | None
    ) -> Evidence:
        (target, master), facts = _target_and_master(deletion, view), evidence.facts
        recorded = failover.server(target.key) if failover is not None else None
        recorded = recorded or with_recorded_identity(target, master)
        if recorded is not None and recorded.is_mariadb == target.is_mariadb:
            facts = replace(facts, recorded=identity_of(recorded))
        facts = replace(
            facts, has_binlog_filter=bool(target.binlog_filters or (recorded or target).binlog_filters)
        )
        facts = with_reused_gtids(facts, target, master, failover.decision.frozen if failover else None)
        if failover is None or not facts.extra:
            return replace(evidence, facts=facts)
        proof = await read_proof(self._store, failover.recovery.uid)
        facts = replace(
            facts,
            blocked=None if proof.why_not else parse_gtids(proof.blocked, mariadb=target.is_mariadb),
            why_not_blocked=proof.why_not,
            seen_waiting=parse_gtids(proof.waiting, mariadb=target.is_mariadb),
            max_waiting=proof.max_waiting,
            promotions=await promotions_since(
                self._store, failover.recovery, master.key, facts.master_executed
            ),
        )
        return replace(evidence, facts=facts)

    async def _save_extra(
        self,
        evidence: Evidence,
        deletion: Deletion,
        view: ClusterView,
        failover: FailoverRecord | None,
        account: ReplicationAccount | None,
        *,
        dry_run: bool,
    ) -> Evidence:
        (target, master), facts = _target_and_master(deletion, view), evidence.facts
        if facts.may_hide_extra:
            facts = await _add_reused_gtids(facts, target, master, login(self._runner.settings_of(view)))
        wanted = facts.extra | facts.reused if facts.reused else facts.extra
        uid, executed = deletion.loss.recovery_uid if deletion.loss else "", wanted & facts.server.executed
        parts, error = list[SavedTransactions](), ""

        async def save(server: Instance, wanted: TransactionSet) -> SavedTransactions:
            settings = self._runner.settings_of(view)
            directory = None if dry_run else settings.saved_transactions_directory()
            saved = await self._saver.save(
                server, wanted, failover_uid=uid, directory=directory, login=login(settings), account=account
            )
            await report_saved(self._runner, saved, target.key, view.cluster.name)
            return saved

        async def save_from_target(gtids: TransactionSet) -> None:
            parts.append(self._saver.find(gtids, uid, target) or await save(target, gtids))

        try:
            if executed:
                await save_from_target(executed)
            if received := wanted - executed:
                # A relay log cannot be dumped remotely, so read these from the old master that wrote them.
                has_author = not received & (orphaned_transactions(target, master) & facts.master_executed)
                existing = self._saver.find(received, uid) if uid and has_author else None
                parts.append(existing or await save(_old_master(failover if has_author else None), received))
        except SaveError as failure:
            error = str(failure)
        if error and not parts and executed and executed > (logged := executed - purged_on(target)):
            executed = logged
            with suppress(SaveError):
                if logged:
                    await save_from_target(logged)
        facts = replace(facts, saved=executed if parts else None, save_error=error)
        if parts and not error:
            began = time.time() + (
                seconds_until(failover.recovery.recovery_start_timestamp) if failover else 0
            )
            logs = await self._logs_of_clients(parts, wanted, view, failover, account)
            writes = Writes(
                count=sum(part.dumped.count for part in parts),
                seconds_after_failover=max(part.dumped.last_written_at for part in (*parts, *logs)) - began,
                share_a_connection=_share_a_connection(logs),
                commit_groups=sum(log.dumped.commit_groups or 0 for log in logs) or None,
            )
            created = frozenset(name for part in parts for name in part.dumped.created_tables)
            facts = replace(facts, saved=wanted, writes=writes, saved_tables=created)
        start = parts[0].dumped.start if len(parts) == 1 and parts[0].gtids == wanted else NO_COORDINATES
        files = tuple(str(part.path) for part in parts if part.path)
        return replace(evidence, facts=facts, files=files, start=start)

    async def _logs_of_clients(
        self,
        parts: list[SavedTransactions],
        wanted: TransactionSet,
        view: ClusterView,
        failover: FailoverRecord | None,
        account: ReplicationAccount | None,
    ) -> list[SavedTransactions]:
        """Return logs of the transactions that identify the clients' connections, or [] if there are none.

        A replica logs its own applier threads and group commits instead, so the old master's log is needed.
        """
        count = sum(part.dumped.count for part in parts)
        if failover is None or count == 1:
            return parts
        author = _old_master(failover)
        is_few = author.is_mariadb and count <= MAX_WAITING_GROUPS  # however they were grouped
        if is_few or all(part.server.key == author.key for part in parts):
            return parts
        try:
            credentials = login(self._runner.settings_of(view))
            return [await self._saver.read(author, wanted, parts[0].failover_uid, credentials, account)]
        except SaveError:
            return []

    async def _compare_catalogs(
        self, evidence: Evidence, deletion: Deletion, view: ClusterView, donor_key: InstanceKey
    ) -> Evidence:
        settings = self._runner.settings_of(view)
        by_clone, credentials = not settings.RebuildProcesses, login(settings)
        target = await read_catalog(deletion.target, credentials, for_clone=by_clone)
        donor = await read_catalog(donor_key, credentials, for_clone=by_clone)
        uncloned = uncloned_tables(donor) if by_clone else ()
        if uncloned is None:
            uncloned = await _find_uncloned_tables(view, {deletion.target, donor_key}, credentials)
        if uncloned is None and deletion.has_begun and not deletion.accepts_loss:
            uncloned = ()  # the first attempt has checked this
        is_master = donor_key == view.cluster.master_key
        problems = (
            clone_problems(target, donor, uncloned, is_donor_master=is_master)
            if by_clone
            else physical_copy_problems(target, donor)
        )
        (server, master), facts = _target_and_master(deletion, view), evidence.facts
        is_related = shares_origin(facts, server, master)
        member = master.cluster_record.member(server.key)
        is_member = facts.server.name in (
            facts.recorded and facts.recorded.name,
            member and member.baseline.server_uuid,
        )
        is_saved = deletion.has_begun or not facts.save_error
        lacking: list[str] = []
        if not is_related:
            lacking += empty_donor_problems(target, donor, is_member=is_member, is_saved=is_saved)
        if not is_master and local_tables(target, donor):
            complete = await read_catalog(master.key, credentials, for_clone=False)
            lacking += incomplete_donor_problems(target, donor, complete)
        facts = replace(
            facts,
            local_tables=local_tables(target, donor),
            is_empty=target.is_empty,
            emptied_tables=emptied_tables(target, donor),
            copy_problems=(*lacking, *problems),
        )
        return replace(evidence, facts=facts, uncloned=uncloned)


def _share_a_connection(logs: list[SavedTransactions]) -> bool | None:
    """Combine the answers of the logs. Connections are not compared across logs, so that is unknown."""
    answers = [log.dumped.share_a_connection for log in logs]
    return answers[0] if len(answers) == 1 else any(answers) or None


async def _add_reused_gtids(
    facts: DeleteFacts, target: Instance, master: Instance, credentials: Login
) -> DeleteFacts:
    """Determine from the master's binary logs which GTIDs it may have reused since it was restored."""
    try:
        candidates = gtids_reused_since_restore(
            target, master, await read_binlog_start_gtids(master, credentials)
        )
    except MySQLError:
        return facts
    if candidates is None:
        return facts
    reused = candidates & facts.master_executed
    return replace(facts, reused=reused | facts.reused if facts.reused else reused, may_hide_extra=False)


async def _find_uncloned_tables(
    view: ClusterView, skipped: set[InstanceKey], credentials: Login
) -> tuple[str, ...] | None:
    """Ask members with all replicated tables which ones CLONE skips. A longer uptime reveals more tables."""
    members = [
        server
        for server in sorted(view.instances, key=lambda server: server.replication_depth)
        if server.key not in skipped
        and server.is_last_check_valid
        and server.cluster_name == view.cluster.name
        and not special_replica_reasons(server)
        and not server.has_incomplete_copy
        and (server.replication_running or server.key == view.cluster.master_key)
    ]
    for member in members[:_MAX_MEMBERS_TO_READ]:
        with suppress(MySQLError):
            tables = uncloned_tables(await read_catalog(member.key, credentials, for_clone=True))
            if tables is not None:
                return tables
    return None


def _target_and_master(deletion: Deletion, view: ClusterView) -> tuple[Instance, Instance]:
    target, master = view.instance(deletion.target), view.instance(view.cluster.master_key)
    if target is None or master is None:
        raise ChangeRefusedError(f"{deletion.target} or its master is no longer known")
    needs_polls = deletion.is_automatic and not deletion.has_begun
    if needs_polls and not (target.is_last_check_valid and master.is_last_check_valid):
        raise ChangeRefusedError(f"{target.key} or its master is unreachable")
    return target, master


def _old_master(failover: FailoverRecord | None) -> Instance:
    if failover is None:
        raise SaveError("some transactions are only in its relay log: start its SQL thread to apply them")
    return failover.decision.frozen.failed
