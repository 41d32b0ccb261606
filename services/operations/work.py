"""One operation while it is carried out: its registration, its journal, its servers, its hooks."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from services.config import Settings
from services.execution.clients import Clients
from services.execution.environment import Environment, Sessions
from services.execution.operation_run import OperationOutcome
from services.execution.replication_account import read_account
from services.execution.store_journal import StoreJournal
from services.lifecycle.cluster_states import name_of
from services.lifecycle.cluster_view import ClusterView
from services.lifecycle.hooks import HooksOfRecovery
from services.mysql.session import Mandate
from services.planning.operation import OperationPlan
from services.planning.request import TAKEOVERS, OperationRequest
from services.policies.polling import login
from services.policies.recovery import timing
from services.store.store import Store
from services.store.times import utc_now
from services.topology.keys import NO_KEY, InstanceKey
from services.topology.records import OPERATION, AnalysisEntry, Recovery

__all__ = ["OperationRefusedError", "Work", "failure_text", "registration", "summary_of"]


class OperationRefusedError(Exception):
    """Nothing was changed, or everything was put back; the text says why."""


Promoted = Callable[[str, InstanceKey, InstanceKey], None]
"""Takes the id of a cluster, its master before, and its master now."""


def registration(request: OperationRequest, view: ClusterView, term: int, node: tuple[str, str]) -> Recovery:
    """How it is registered in the store. ``node`` is host and token of this one."""
    cluster, takes_over = view.cluster, request.name in TAKEOVERS
    replicas = tuple(one.key for one in view.replicas_of(request.key))
    hostname, token = node
    return Recovery(
        uid=f"{time.time_ns()}:{secrets.token_hex(32)}",
        analysis_entry=AnalysisEntry(
            analyzed_instance_key=request.key,
            # As orchestrator registers a planned takeover: as the recovery of a dead master.
            analysis="DeadMaster" if takes_over else request.name,
            cluster_name=cluster.name,
            cluster_alias=cluster.alias,
            cluster_id=name_of(cluster),
            count_replicas=len(replicas),
            replicas=replicas,
        ),
        recovery_start_timestamp=utc_now(),
        term=term,
        processing_node_hostname=hostname,
        processing_node_token=token,
        type=request.name,
        recovery_type="MasterRecoveryGTID" if takes_over else OPERATION,
    )


@dataclass(frozen=True, slots=True)
class Work:
    """An operation that is registered and carried out, or resumed."""

    recovery: Recovery
    mandate: Mandate
    journal: StoreJournal
    env: Environment
    hooks: HooksOfRecovery | None = None
    """Of a takeover or of take-master."""
    began: float = field(default_factory=time.monotonic)

    @classmethod
    def on(
        cls,
        store: Store,
        settings: Settings,
        recovery: Recovery,
        mandate: Mandate,
        promoted: Promoted,
        *,
        clients: Clients,
    ) -> Work:
        """``promoted`` is called in a takeover, once the store has the new master."""
        cluster_id, journal = recovery.analysis_entry.cluster_id, StoreJournal(store, recovery.uid)

        async def hand_over(old: InstanceKey, new: InstanceKey) -> None:
            await store.clusters.promote(
                cluster_id, expected=old, master=new, at=utc_now(), term=mandate.term
            )
            promoted(cluster_id, old, new)

        credentials, bounds = login(settings), timing(settings)
        env = Environment(
            recovery_uid=recovery.uid,
            mandate=mandate,
            sessions=Sessions(credentials, mandate, bounds),
            login=credentials,
            journal=journal,
            utc_now=utc_now,
            depose=hand_over,
            hold_clients=partial(clients.held, cluster_id, note=journal.note),
            timing=bounds,
            replication_account=partial(read_account, query=settings.ReplicationCredentialsQuery),
        )
        return cls(recovery, mandate, journal, env)

    def with_hooks(self, hooks: HooksOfRecovery | None) -> Work:
        env = replace(self.env, hook_facts=hooks.facts_text) if hooks is not None else self.env
        return replace(self, hooks=hooks, env=env)

    async def close(self) -> None:
        await self.env.sessions.close()
        await self.journal.close()


def failure_text(failed: tuple[InstanceKey, str]) -> str:
    return f"{failed[0]}: {failed[1]}"


def summary_of(plan: OperationPlan, outcome: OperationOutcome, took: float) -> str:
    """The result in one line, for the audit and the events."""
    failures = "; ".join(map(failure_text, outcome.failures))
    if outcome.error:
        message = f"{plan.name} of {plan.subject} was not done: {outcome.error}"
    elif outcome.successor != NO_KEY:
        message = f"{outcome.successor} took the place of {plan.subject} in {took:.3f} s"
    else:
        message = f"{plan.name} of {plan.subject} done in {took:.3f} s"
    return f"{message}; {failures}" if failures else message
