"""Decides whether to replace a master that is up but unusable (``ReplaceLivingMasterAfterSeconds``)."""

from __future__ import annotations

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.analysis.no_recovery_reasons import NoRecoveryReason
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.model.advice import Command, Prose
from services.planning.failover.loss import estimate_loss

_KEY = "ReplaceLivingMasterAfterSeconds"


def why_not_replace(
    view: ClusterView, finding: ReplicationAnalysis, settings: Settings, *, lasted: float, was_tried: bool
) -> NoRecoveryReason | None:
    """Return why the master must not be replaced after being unusable for ``lasted`` seconds, or None.
    A failed attempt is not repeated, because each attempt interrupts all clients."""
    key, code = finding.analyzed_instance_key, finding.analysis
    seconds = settings.ReplaceLivingMasterAfterSeconds.get(code.value)
    if seconds is None:
        return NoRecoveryReason(
            "switch",
            "the master is up, and by default this failure is only reported",
            f'to have it set read-only and replaced, add "{code}" to {_KEY} and reload the configuration',
        )
    if lasted < seconds:
        return NoRecoveryReason("hold-down", f"the failure has not lasted {seconds} s yet ({_KEY})")
    if was_tried:
        return NoRecoveryReason(
            "tried",
            "the master was already set read-only once for this failure, and had to be made writable again",
            Prose("retry with ", Command("recover", key)),
        )
    master = view.instance(key)
    if code is not AnalysisCode.MASTER_CUT_OFF_FROM_REPLICAS or master is None:
        return None
    loss = estimate_loss(master, view.replicas_of(key))
    if not loss.at_least:
        return None
    return NoRecoveryReason(
        "ahead",
        "the master has transactions that no replica has, and a failover would lose them",
        "restore the network between the master and its replicas",
    )
