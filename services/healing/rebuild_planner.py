"""Polls a server and its cluster, and plans a rebuild with `services.planning.rejoin.rebuild`."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import replace

from services.changes.cluster_view import ClusterView, patient_view
from services.changes.errors import ChangeRefusedError
from services.changes.runner import ChangeRunner
from services.changes.steps.replication_account import ReplicationAccount
from services.healing.deletions import Deletion
from services.model.keys import InstanceKey
from services.planning.plan import Plan, Refusal, Step
from services.planning.rejoin.rebuild import REBUILD, RebuildRequest, plan_rebuild, steps_after_copy
from services.planning.rejoin.rejoin import RejoinRules
from services.planning.relocation.move_checks import MoveRefusedError
from services.policies.operations import operation_policy

_MAX_POLLS = 20
_PAUSE_SECONDS = 0.25


def rebuild_lock_key(cluster_id: str, target: InstanceKey) -> str:
    """Return the key that a rebuild locks instead of its cluster. It fits the store's cluster id column."""
    return f"{cluster_id}/{hashlib.sha256(str(target).encode()).hexdigest()[:16]}"


def cluster_id_of_lock_key(slot: str) -> str:
    return slot.rpartition("/")[0]


class RebuildPlanner:
    """Plans a rebuild, or raises ChangeRefusedError. ``is_former`` marks a target recorded as lost."""

    view: ClusterView
    account: ReplicationAccount | None = None
    """The account with which the server will replicate, once it has been read."""
    has_saved_channel = False
    """Whether the run has saved the server's own channel with its account, so that it needs no other."""

    def __init__(self, runner: ChangeRunner, deletion: Deletion, *, is_former: bool) -> None:
        self.deletion, self.cluster_id, self.target = deletion, deletion.cluster_id, deletion.target
        self.plan = Plan(name=REBUILD, subject=self.target, steps=())
        self._runner, self._is_former = runner, is_former

    @property
    def replication_user(self) -> str:
        return self.account.user if self.account is not None else ""

    async def make_plan(self) -> None:
        self.plan = await self._plan_with_donor(self.deletion.donor)

    async def confirm_plan(self) -> None:
        """Poll again, and check that the server may still be rebuilt from the plan's donor."""
        await self._plan_with_donor(self.plan.successor)

    async def _plan_with_donor(self, donor: InstanceKey) -> Plan:
        deletion = self.deletion
        self._is_former = self._is_former or deletion.has_begun
        await self.poll()
        settings = self._runner.settings_of(self.view)
        request = RebuildRequest(
            target=self.target,
            master=self.view.cluster.master_key,
            donor=donor,
            has_hook=bool(settings.RebuildProcesses),
            runs_template=any("mariadb-rebuild" in str(hook) for hook in settings.RebuildProcesses),
            is_automatic=deletion.is_automatic and not deletion.has_begun,
            accepts_loss=deletion.accepts_loss,
        )
        policy = operation_policy(settings, REBUILD)
        plan = plan_rebuild(request, policy.servers(self.view.instances), self._rules(policy.rejoin))
        if isinstance(plan, Refusal):
            raise ChangeRefusedError(plan.reason)
        return plan

    def _rules(self, configured: RejoinRules) -> RejoinRules:
        return replace(configured, queries_account=True) if self.has_saved_channel else configured

    async def await_poll(self) -> None:
        """Wait for a successful poll of the restarted target. If it stays down, the next plan reports it."""
        for _ in range(_MAX_POLLS):
            target = (await patient_view(self._runner.observer, self.target)).instance(self.target)
            if target is None or target.is_last_check_valid:
                return
            await asyncio.sleep(_PAUSE_SECONDS)

    async def steps_after_copy(self, delay_seconds: int) -> Sequence[Step]:
        await self.poll()
        policy = operation_policy(self._runner.settings_of(self.view), REBUILD)
        servers = policy.servers(self.view.instances)
        try:
            target, master = servers.server(self.target), servers.server(self.view.cluster.master_key)
            return steps_after_copy(target, master, servers, self._rules(policy.rejoin), delay_seconds)
        except MoveRefusedError as error:
            raise ChangeRefusedError(str(error)) from None

    async def poll(self) -> None:
        masters = {cluster.id: cluster.master_key for cluster in await self._runner.store.clusters.load()}
        if self.cluster_id not in masters:
            raise ChangeRefusedError(f"the cluster of {self.target} is unknown: name it with -a")
        view = await patient_view(self._runner.observer, masters[self.cluster_id], (self.target,))
        # A former member that is writable or replicates from another source may be in use elsewhere.
        servers = (
            replace(item, cluster_id=self.cluster_id)
            if item.key == self.target and self._is_former and item.read_only and not item.replication_running
            else item
            for item in view.instances
        )
        self.view = replace(view, instances=tuple(servers))
