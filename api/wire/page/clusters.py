"""JSON types for the cluster overview: each cluster's state and the predicted outcome of a failover."""

from __future__ import annotations

from typing import Literal, TypedDict

from api.wire.json_types import Key

Severity = Literal["critical", "warning", "info"]
Tone = Literal["down", "warn", "run", "done", "pause", "left", "ok"]
"""Selects the color and icon of a state. ``left`` marks an old master that has not rejoined its cluster."""


class Protection(TypedDict):
    """The mechanism that protects committed transactions from being lost."""

    Kind: Literal["lossless", "semi-sync", "async", "group", "unknown"]
    Word: str
    Detail: str
    Sentence: str
    """A description of the settings in effect."""


class Successor(TypedDict):
    """The predicted outcome if the master failed now."""

    Outcome: Literal["safe", "loss", "none"]
    InstanceKey: Key
    """The replica that would be promoted. The port is 0 if there is none."""
    Name: str
    Seconds: float | None
    """The expected write outage. Null if it is unknown or no replica would be promoted."""
    Loss: str
    Reason: str
    """The reason why no replica would be promoted."""


class FindingState(TypedDict):
    Code: str
    Severity: Severity
    InstanceKey: Key
    Meaning: str
    """What the code means in general."""
    Reason: str
    Detail: str
    """The evidence, such as the server's error message."""
    Remedy: str
    Commands: list[str]
    """The commands in the remedy. Their planners accept them."""


class RunningChange(TypedDict):
    UID: str
    Name: str
    InstanceKey: Key
    StartedAt: str


class ClusterState(TypedDict):
    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    """An identifier that stays the same when the master changes."""
    State: Literal[
        "No master",
        "Recovering",
        "No successor",
        "Degraded",
        "Recovered",
        "Lagging",
        "Downtime",
        "Healthy",
        "Writes blocked",
        "Writes at risk",
        "Unknown",
        "No failover",
    ]
    Severity: Severity
    """That of the worst finding, or ``info`` if there is none."""
    Tone: Tone
    Rank: int
    """The sort order by severity. 0 is the worst state, and 6 or higher means that the cluster is fine."""
    Sentence: str
    """A description of the problem. Empty if there is none."""
    MasterKey: Key
    MasterName: str
    IsMasterReachable: bool
    CountInstances: int
    CountFindings: int
    """The number of findings that raise an alert."""
    Findings: list[FindingState]
    """The first 100 findings, worst first."""
    Running: list[RunningChange]
    LagSeconds: int | None
    """The highest replica lag, excluding intentional delay. Null if it is unknown or there is no master."""
    IsLagging: bool
    """Whether the verdict reports a lagging replica."""
    LagTrend: list[int | None]
    """The highest lag in each of the last 30 minutes, oldest first. Empty if there was no lag."""
    Protection: Protection
    Successor: Successor
    Untested: list[str]
    """What the failover needs, but could not be tested. It is no warning."""
    HasNodeFault: bool
    """Whether a fault of the leader, or the lack of one, would keep this cluster from failing over."""
    CandidateKey: Key
    """The best replica, even if automatic failover is disabled or blocked. The port is 0 if there is none."""
    CandidateName: str
    IsBlocked: bool
    """True if automatic failover is blocked until an earlier recovery is acknowledged."""
    HeldBackBy: str
    """The reason why an automatic recovery would not start now. Empty if it would start."""
    RecoveriesOff: str
    """States when and by whom recoveries were disabled for this particular cluster. Empty otherwise."""
    RecoveriesOffDetail: str
    """The part of ``RecoveriesOff`` that gives the times, the owner and the reason."""
    RecoveryUID: str
    """The UID of the recovery that is running, was refused, or has not been acknowledged."""
    Flavor: str
    Versions: list[str]


class Standing(TypedDict):
    """A summary of the state of all clusters, and the identity of the leader."""

    Time: str
    Node: str
    ActingNode: str
    """The name of the leader. Empty if there is no leader."""
    Term: int
    IsHealthy: bool
    Error: str
    Faults: list[str]
    """The errors and warnings that would make a failover by this node fail."""
    Warnings: list[str]
    Impairments: list[str]
    """The warnings that prevent no failover, but can stop writes after one."""
    LostMembers: str
    """Names the raft members that this node cannot reach, and what that means. Empty if there are none."""
    RecoveriesEnabled: bool
    RecoveriesOff: str
    """States when and by whom recoveries were disabled globally."""
    CountUnacknowledged: int
    RunningOperations: list[str]
    """The UIDs of the operations that are running, oldest first."""
    Tone: Tone
    Headline: str
    HeadlineClusters: list[str]
    """The names of the clusters whose aliases appear in the headline, in the same order."""
    Detail: str
    Title: str
    """The title of the browser tab."""


class Overview(TypedDict):
    Standing: Standing
    Clusters: list[ClusterState]
    """The clusters, sorted by severity (worst first) and then by alias."""
