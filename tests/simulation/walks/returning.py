"""Fences, rejoins and rebuilds the servers that a failover left behind, as ``RejoinPolicy`` does.

The plans of rejoins, the delete gate and the derivation of its evidence are the product's. Saving and copying
are simulated.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from services.changes.cluster_view import ClusterView
from services.healing.failover_history import _started_after_poll
from services.healing.lost_servers import Loss, Proof
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.lossless import why_not_lossless
from services.model.records.cluster_record import NO_MEMBERSHIP
from services.model.rejoin_state import needs_purged_logs, purged_logs_advice
from services.model.topology.aliases import LOST_IN_RECOVERY, REBUILDING
from services.model.transactions import TransactionSet
from services.planning.lost_data import is_recorded_server
from services.planning.plan import Plan
from services.planning.rejoin import delete_evidence as evidence
from services.planning.rejoin.delete_gate import DeleteFacts, Promotion, Writes, delete_gate
from services.planning.rejoin.rebuild import REBUILD, RebuildRequest, plan_rebuild
from services.planning.rejoin.rejoin import (
    extra_transactions,
    plan_rejoin,
    plan_replica_rejoin,
    stranded_replicas,
    without_relay_log,
)
from services.policies.operations import operation_policy
from tests.simulation.walks.judge import Judge
from tests.simulation.walks.leader import Leader
from tests.simulation.walks.monitor import utc_at
from tests.simulation.walks.site import CLIENTS, Host, Site
from tests.simulation.walks.store import Change

__all__ = ["ReturningServers"]

_PREPARING_SECONDS = 1.5
_COPY_SECONDS = 2.5


class ReturningServers:
    def __init__(self, leader: Leader, site: Site, judge: Judge, *, can_save: bool) -> None:
        self._leader, self._store, self._monitor = leader, leader.store, leader.monitor
        self._site, self._judge, self._can_save = site, judge, can_save
        self._policy = leader.settings.RejoinPolicy

    # Fencing

    def fence(self) -> None:
        for name, deposed in list(self._store.clusters.deposed.items()):
            host, polled = self._site.by_key[deposed.key], self._monitor.instance(deposed.key)
            if not polled.is_last_check_valid:
                continue
            if not host.read_only:
                self._leader.log(f"{host.name} is deposed: it is set read-only")
                host.set_read_only()
            change = self._failover(deposed.recovery_uid)
            if not deposed.seen_again_at:
                self._store.clusters.deposed[name] = replace(deposed, seen_again_at=utc_at(self._site.now()))
                if change is not None:
                    change.proof = self._examine(change, host, polled)

    def _failover(self, uid: str) -> Change | None:
        return self._store.changes[int(uid)] if uid else None

    def _examine(self, failover: Change, host: Host, polled: Instance) -> Proof:
        if failover.decision is None:
            return Proof(why_not="the failover left no record")
        frozen, text = failover.decision.frozen, self._site.gtids.text
        absent = [
            self._monitor.fresh_view_of(instance.key).instance(instance.key)
            for instance in frozen.unreachable
        ]
        if why := evidence.why_commits_not_blocked(frozen, polled, absent):
            return Proof(why_not=why)
        if evidence.has_restarted_since(frozen.failed, polled):
            logged = host.logged_by_run.get(frozen.failed.started_at - 1000, 0)
            why = "" if logged else "its binary log from before the restart cannot be read"
            return Proof(blocked=text(logged), why_not=why, max_waiting=151)
        waiting = host.logged & ~self._site.gtids.parse(polled.executed_gtid_set) * (not host.is_mariadb)
        return Proof(blocked=text(host.logged), waiting=text(waiting), max_waiting=CLIENTS)

    # Rejoining

    def loss_of(self, server: Instance) -> Loss | None:
        masters = {record.id: record.master_key for record in self._store.clusters.records.values()}
        for deposed in reversed(self._store.clusters.deposed.values()):
            if deposed.key == server.key and deposed.cluster_id in masters:
                master, had = masters[deposed.cluster_id], deposed.executed_gtid_set
                return Loss(
                    cluster_id=deposed.cluster_id,
                    master=master,
                    recovery_uid=deposed.recovery_uid,
                    at="",
                    had=had,
                )
        for change in reversed(self._store.changes):
            if (
                change.subject == server.master_key
                and server.key in change.lost
                and change.cluster_id in masters
            ):
                master = masters[change.cluster_id]
                return Loss(cluster_id=change.cluster_id, master=master, recovery_uid=change.uid, at="")
        for deposed in self._store.clusters.deposed.values():
            if (
                deposed.key == server.master_key
                and not deposed.recovery_uid
                and deposed.cluster_id in masters
            ):
                return Loss(
                    cluster_id=deposed.cluster_id, master=masters[deposed.cluster_id], recovery_uid="", at=""
                )
        return None

    def former_cluster_of(self, server: Instance) -> Loss | None:
        """Return the cluster that the server belonged to, as `find_former_cluster` does."""
        if (loss := self.loss_of(server)) is not None or not server.read_only:
            return loss
        records = self._monitor.inventory.memberships.records
        for cluster in self._store.clusters.records.values():
            record = records.get(cluster.id, NO_MEMBERSHIP)
            if server.is_replica:
                is_former = server.downtime_reason == LOST_IN_RECOVERY and server.cluster_id == cluster.id
            else:
                member = record.member(server.key)
                is_former = member is not None and is_recorded_server(server, member, record)
            if is_former and cluster.master_key != server.key:
                return Loss(cluster_id=cluster.id, master=cluster.master_key, recovery_uid="", at="")
        return None

    def consider(self, view: ClusterView) -> None:
        leader, deposed = self._leader, self._monitor.identities.deposed_keys
        for server in view.instances:
            if server.key in self._store.rebuilds and leader.is_free(server.key):
                leader.start(server.key, self._copy(self._site.by_key[server.key]))
        if self._policy == "none":
            return
        fenced = [
            instance
            for instance in view.instances
            if instance.key in deposed
            and instance.is_last_check_valid
            and instance.read_only
            and not instance.is_replica
        ]
        for server in (*fenced, *stranded_replicas(view.cluster, view.instances)):
            if server.key in self._store.rebuilds:
                continue
            loss = self.loss_of(server)
            is_purged = not view.cluster.is_fragment and purged_logs_advice(
                server, view.instance(server.master_key)
            )
            if loss is None and is_purged:
                loss = Loss(
                    cluster_id=view.cluster.id, master=view.cluster.master_key, recovery_uid="", at=""
                )
            if loss is not None and leader.is_free(server.key) and leader.is_due(server.key):
                leader.postpone(server.key)
                leader.start(server.key, self._rejoin_or_rebuild(server.key, loss))

    async def _rejoin_or_rebuild(self, key: InstanceKey, loss: Loss) -> None:
        server, master = self._monitor.instance(key), self._monitor.instance(loss.master)
        if not (server.is_last_check_valid and master.is_last_check_valid):
            return
        source = self._monitor.instance(server.master_key) if server.is_replica else None
        purged = purged_logs_advice(server, source)
        is_repaired = not purged and server.replication_running and server.cluster_name == master.cluster_name
        if is_repaired or self._pauses(loss.cluster_id, server, master):
            return
        extra, applied = extra_transactions(server, master), without_relay_log(server)
        if self._policy != "rebuild" or not (extra or purged or needs_purged_logs(server, master)):
            if not extra and not purged:
                await self.rejoin(key)
        elif (
            not loss.recovery_uid or extra_transactions(applied, master) or needs_purged_logs(applied, master)
        ):
            await self.rebuild(key, is_automatic=True)
        else:
            facts = self._facts(server, master, loss, is_automatic=True)
            facts = replace(facts, local_tables=(), has_binlog_filter=False, copy_problems=())
            if delete_gate(facts).is_allowed:
                await self.rejoin(key, expendable=str(extra))

    async def rejoin(self, key: InstanceKey, expendable: str = "") -> str:
        """Rejoin the server, and return the error or ""."""
        leader, server = self._leader, self._monitor.instance(key)
        if (loss := self.former_cluster_of(server)) is None:
            return f"{key} is not a deposed master, and did not miss a failover"
        if not leader.may_change(loss.cluster_id):
            return "another change is running"
        return await leader.start(loss.cluster_id, self._rejoin(server, loss, expendable))

    async def _rejoin(self, server: Instance, loss: Loss, expendable: str) -> str:
        await self._leader.converge(loss.master, is_needed=True)
        key, view = server.key, self._monitor.view_of(loss.master)
        view = replace(view, strays=(*(instance for instance in view.strays if instance.key != key), server))
        policy = operation_policy(self._leader.settings, "")
        servers, rules = policy.servers(view.with_strays), replace(policy.rejoin, queries_account=True)
        if server.is_replica and key not in self._monitor.identities.deposed_keys:
            if server.master_key == loss.master:
                return f"{key} is not a deposed master"
            plan = plan_replica_rejoin(key, loss.master, servers, rules, expendable)
        else:
            plan = plan_rejoin(key, loss.master, servers, rules, loss.had)
        if not isinstance(plan, Plan):
            return plan.reason
        if not (error := await self._leader.operate(view, plan)):
            self._monitor.fresh_view_of(key)  # an operation ends with a poll of its servers
            self._judge.counts["rejoins"] += 1
            if server.downtime_reason == LOST_IN_RECOVERY:
                self._store.downtimes.pop(key, None)
        return error

    # The delete gate

    def _pauses(self, cluster_id: str, server: Instance, master: Instance) -> tuple[str, ...]:
        switch = ["recoveries are disabled"] * self._leader.is_switched_off(cluster_id)
        return (*evidence.operator_pauses(server, master), *switch, *evidence.manual_changes(server, master))

    def _facts(self, server: Instance, master: Instance, loss: Loss, *, is_automatic: bool) -> DeleteFacts:
        """Save the extra transactions, and collect the evidence."""
        site, failover = self._site, self._failover(loss.recovery_uid)
        host = site.by_key[server.key]
        decision = failover.decision if failover is not None else None
        recorded = (
            decision and evidence.state_at_failover(decision.frozen, server.key)
        ) or evidence.with_recorded_identity(server, master)
        facts = DeleteFacts(
            is_automatic=is_automatic,
            server=evidence.identity_of(server),
            master_executed=evidence.identity_of(master).executed,
            extra=extra_transactions(server, master),
            recorded=recorded and evidence.identity_of(recorded),
            local_tables=(),
            has_binlog_filter=bool(server.binlog_filters),
            copy_problems=("CLONE copies no MyISAM table",) * site.is_clone_incomplete,
            pauses=self._pauses(loss.cluster_id, server, master),
        )
        facts = evidence.with_reused_gtids(facts, server, master, decision and decision.frozen)
        if not facts.extra:
            return facts
        if failover is not None:
            proof = failover.proof or Proof(why_not="the old master has not been examined")
            facts = replace(
                facts,
                blocked=None if proof.why_not else parse_gtids(proof.blocked, mariadb=host.is_mariadb),
                why_not_blocked=proof.why_not,
                seen_waiting=parse_gtids(proof.waiting, mariadb=host.is_mariadb),
                max_waiting=proof.max_waiting,
                promotions=self._promotions(failover, master.key, facts.master_executed),
            )
        return self._with_saved(facts, host, failover)

    def _with_saved(self, facts: DeleteFacts, host: Host, failover: Change | None) -> DeleteFacts:
        """Save the extra transactions, from the server's binary log or else from the old master's."""
        site = self._site
        wanted, readable = site.gtids.parse(str(facts.extra)), host.logged & ~host.purged
        old = site.by_key[failover.subject] if failover is not None else None
        if old is not None and site.connect_outcome(old) is CheckOutcome.OK:
            readable |= old.logged & ~old.purged & ~site.gtids.with_same_gtids(host.logged)
        rows = wanted & readable
        if not rows or wanted & host.holds & ~site.gtids.with_same_gtids(rows):
            return replace(facts, save_error="they cannot be read")
        written = [write for row, write in site.written.items() if row & rows]
        writes = Writes(
            count=len(written),
            seconds_after_failover=max(write.at for write in written)
            - (failover.began if failover else site.now()),
            share_a_connection=len({write.connection for write in written}) < len(written),
        )
        if not self._can_save:
            return replace(facts, save_error="the disk is full", writes=writes)
        self._judge.saved |= rows
        return replace(facts, saved=facts.extra, writes=writes)

    def _promotions(
        self, first: Change, master: InstanceKey, executed: TransactionSet
    ) -> tuple[Promotion, ...] | None:
        current, promotions = first.subject, []
        for change in self._store.changes[int(first.uid) :]:
            if (change.cluster_id, change.subject) != (first.cluster_id, current) or change.successor is None:
                continue
            current = change.successor
            if not change.is_failover:
                promotions.append(Promotion(is_forced=True, is_lossless=True))
                continue
            if change.decision is None:
                return None
            frozen = change.decision.frozen
            restarted = {
                instance.key for instance in frozen.reachable if _started_after_poll(instance, frozen.failed)
            }
            promotions.append(
                Promotion(
                    is_forced=change.decision.policy.forced,
                    is_lossless=not why_not_lossless(frozen.failed),
                    may_have_lost_relay_log=evidence.may_have_lost_relay_log(frozen, restarted, executed),
                    was_undone=evidence.was_undone(frozen, current, executed),
                )
            )
        return tuple(promotions) if promotions and current == master else None

    # Rebuilding

    async def rebuild(
        self, key: InstanceKey, donor: InstanceKey = NO_KEY, *, is_automatic: bool, accepts_loss: bool = False
    ) -> str:
        """Return why the rebuild was refused, or "" once the copy has begun."""
        await asyncio.sleep(_PREPARING_SECONDS)  # the gate runs last, on fresh polls
        cluster, host = self._monitor.fresh_view_of(key).cluster, self._site.by_key[key]
        server = self._monitor.instance(key)
        if key in self._store.rebuilds:
            return f"{key} is being rebuilt already"
        former = self.loss_of(server) if is_automatic else self.former_cluster_of(server)
        if donor != NO_KEY:
            cluster = self._monitor.view_of(donor).cluster
            former = former if former is not None and former.cluster_id == cluster.id else None
        record = self._store.clusters.records.get(cluster.id, cluster)
        loss = former or Loss(cluster_id=cluster.id, master=record.master_key, recovery_uid="", at="")
        master = self._monitor.instance(loss.master)
        if key == master.key or not (server.is_last_check_valid and master.is_last_check_valid):
            return f"{key} is a master, or it or its master is unreachable"
        if not is_automatic and (why := await self._why_not_planned(key, donor, loss, former is not None)):
            return why
        facts = replace(
            self._facts(server, master, loss, is_automatic=is_automatic), accepts_loss=accepts_loss
        )
        verdict = delete_gate(facts)
        if not verdict.is_allowed:
            self._store.unclonable |= {key} if facts.copy_problems else set()
            self._leader.log(f"{key} is not rebuilt: {verdict.reason}")
            self._judge.counts["refused rebuilds"] += 1
            return f"{verdict.reason}; to rebuild it regardless, add --accept-loss"
        self._leader.log(f"{key} is wiped")
        if is_automatic:
            self._judge.check_wipe(host, self._site.by_key[master.key], is_paused=self._is_paused(loss, key))
        self._judge.counts["automatic rebuilds" if is_automatic else "requested rebuilds"] += 1
        self._wipe(host, stated=host.rows if verdict.stated and not is_automatic else 0)
        self._store.unclonable.discard(key)
        self._store.rebuilds[key] = loss.cluster_id
        self._leader.begin_downtime(key, REBUILDING)
        return ""

    async def _why_not_planned(
        self, key: InstanceKey, donor: InstanceKey, loss: Loss, is_former: bool
    ) -> str:
        """Return why `RebuildPlanner` or the check for an empty server would refuse a request, or ""."""
        leader, host = self._leader, self._site.by_key[key]
        if self._site.by_key[loss.master].waiting and leader.may_change(loss.cluster_id):
            await leader.start(loss.cluster_id, leader.converge(loss.master, is_needed=True))
        view, server = self._monitor.view_of(loss.master), self._monitor.instance(key)
        if is_former and server.read_only and not server.replication_running:
            server = replace(server, cluster_id=loss.cluster_id)
        known = {
            instance.key: instance
            for instance in (*self._monitor.view_of(key).instances, *view.instances, server)
        }
        policy = operation_policy(leader.settings, REBUILD)
        request = RebuildRequest(target=key, master=loss.master, donor=donor, has_hook=host.is_mariadb)
        servers, rules = policy.servers(tuple(known.values())), replace(policy.rejoin, queries_account=True)
        if not isinstance(plan := plan_rebuild(request, servers, rules), Plan):
            return plan.reason
        is_foreign = server.cluster_id != loss.cluster_id and host.rows
        return f"{key} is not in this cluster and not empty" if is_foreign else ""

    def _is_paused(self, loss: Loss, key: InstanceKey) -> bool:
        store = self._store
        paused = {
            *store.maintenances,
            *(downtime.key for downtime in store.downtimes.values() if downtime.owner == "DBA"),
        }
        return self._leader.is_switched_off(loss.cluster_id) or bool(paused & {key, loss.master})

    def _wipe(self, host: Host, stated: int) -> None:
        """Delete the server's data. ``stated`` are the rows whose loss an operator has confirmed."""
        self._judge.saved |= stated
        host.set_read_only()
        for replica in self._site.connected_to(host):
            replica.start_receiver()
        host.forget_source()
        host.logged = host.executed = host.applied = host.purged = host.unlogged = host.gaps = 0
        self._judge.check_no_row_is_lost()

    async def _copy(self, host: Host) -> None:
        """Copy the master's data. An attempt that fails is repeated."""
        site, leader, cluster_id = self._site, self._leader, self._store.rebuilds[host.key]
        record = self._store.clusters.records.get(cluster_id)
        await asyncio.sleep(_COPY_SECONDS)
        if record is None or host.executed:  # the DBA has given it data meanwhile
            del self._store.rebuilds[host.key]
            self._store.downtimes.pop(host.key, None)
            return
        donor = site.by_key[record.master_key]
        if donor is host:  # a master is not rebuilt, so the rebuild fails and its downtime stays
            del self._store.rebuilds[host.key]
            return
        if donor.waiting and leader.may_change(cluster_id):
            await leader.start(cluster_id, leader.converge(donor.key, is_needed=True))
        are_reachable = site.connect_outcome(host) is site.connect_outcome(donor) is CheckOutcome.OK
        has_account = donor.executed and not donor.is_stranger
        if not (are_reachable and has_account and site.are_linked(host.name, donor.name)) or host.executed:
            return
        leader.log(f"{host.name} is copied from {donor.name}")
        site.take_down(host)
        site.copy_data(donor, host, by_clone=not host.is_mariadb)
        site.boot(host, is_master=False)
        host.point_to(donor)
        self._store.incomplete |= {host.key} if site.is_clone_incomplete else set()
        del self._store.rebuilds[host.key]
        self._store.downtimes.pop(host.key, None)
