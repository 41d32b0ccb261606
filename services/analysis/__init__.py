"""Failure analysis: a pure function that turns a topology snapshot, settings and the time into findings.

The analysis codes are orchestrator's, but the timing differs. Facts are computed once per server (`facts`)
and matched against tables of problems (`problems`, `structure`). `evidence` then decides whether a finding is
actionable. `verdict` adds what starts no recovery, and decides what operators are told. This package does not
connect to servers, read a clock or plan a recovery.
"""

from __future__ import annotations

from services.analysis.codes import AnalysisCode, Emergency, Evidence, RecoveryKind
from services.analysis.living_masters import LIVING_MASTER_PROBLEMS
from services.analysis.majority import Agreement, MemberView, Opinion, tally_votes
from services.analysis.policy import AnalysisPolicy
from services.analysis.problems import PROBLEMS, Problem
from services.analysis.report import ClusterDetails, ReplicationAnalysis, analyze
from services.analysis.structure import STRUCTURE_PROBLEMS

__all__ = [
    "LIVING_MASTER_PROBLEMS",
    "PROBLEMS",
    "STRUCTURE_PROBLEMS",
    "Agreement",
    "AnalysisCode",
    "AnalysisPolicy",
    "ClusterDetails",
    "Emergency",
    "Evidence",
    "MemberView",
    "Opinion",
    "Problem",
    "RecoveryKind",
    "ReplicationAnalysis",
    "analyze",
    "tally_votes",
]
