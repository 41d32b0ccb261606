"""Decides whether to replace a master that is up but unusable (``ReplaceLivingMasterAfterSeconds``)."""

from __future__ import annotations

from services.analysis import AnalysisCode, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.config import Settings
from services.model.advice import Advice, Command, Prose
from services.model.advice_kinds import AdviceKind
from services.planning.failover.loss import estimate_loss

_KEY = "ReplaceLivingMasterAfterSeconds"


def why_not_replace(
    view: ClusterView, finding: ReplicationAnalysis, settings: Settings, *, lasted: float, was_tried: bool
) -> Advice | None:
    """Return why the master must not be replaced after being unusable for ``lasted`` seconds, or None.
    A failed attempt is not repeated, because each attempt interrupts all clients."""
    key, code = finding.analyzed_instance_key, finding.analysis
    seconds = settings.ReplaceLivingMasterAfterSeconds.get(code.value)
    if seconds is None:
        return Advice(
            "the master is up, and by default this failure is only reported",
            f'to have it set read-only and replaced, add "{code}" to {_KEY} and reload the configuration',
            kind=AdviceKind.SWITCH,
        )
    if lasted < seconds:
        return Advice(f"the failure has not lasted {seconds} s yet ({_KEY})", kind=AdviceKind.HOLD_DOWN)
    if was_tried:
        return Advice(
            "the master was already set read-only once for this failure, and had to be made writable again",
            Prose("retry with ", Command("recover", key)),
            kind=AdviceKind.TRIED,
        )
    master = view.instance(key)
    if code is not AnalysisCode.MASTER_CUT_OFF_FROM_REPLICAS or master is None:
        return None
    loss = estimate_loss(master, view.replicas_of(key))
    if not loss.at_least:
        return None
    return Advice(
        "the master has transactions that no replica has, and a failover would lose them",
        "restore the network between the master and its replicas",
        kind=AdviceKind.AHEAD,
    )
