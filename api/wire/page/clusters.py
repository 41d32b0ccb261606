"""Clusters in the overview, each with its state and with what would happen if its master died now."""

from __future__ import annotations

from typing import Literal

from typing_extensions import TypedDict

from api.wire.json_types import Key

__all__ = ["ClusterState", "Overview", "Protection", "Standing", "Successor", "Tone"]

Tone = Literal["down", "warn", "run", "done", "pause", "left", "ok"]
"""Colour and shape of a state. ``left``: an old master that was left behind."""


class Protection(TypedDict):
    """What keeps a write that a client was told is committed."""

    Kind: Literal["lossless", "semi-sync", "async", "group", "unknown"]
    Word: str
    Detail: str
    Sentence: str
    """The settings in force."""


class Successor(TypedDict):
    """What would happen if the master died now."""

    Outcome: Literal["safe", "loss", "none"]
    InstanceKey: Key
    """Port 0: nobody."""
    Name: str
    Seconds: float | None
    """Without writes; null: not known, or nobody takes over."""
    Loss: str
    Reason: str
    """Why nobody takes over."""


class ClusterState(TypedDict):
    ClusterName: str
    ClusterAlias: str
    ClusterId: str
    """Stays the same when the master changes."""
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
        "Unknown",
        "No failover",
    ]
    Tone: Tone
    Rank: int
    """0 is the worst. From 6 on the cluster is fine."""
    Sentence: str
    """What is wrong; empty if nothing is."""
    MasterKey: Key
    MasterName: str
    IsMasterReachable: bool
    CountInstances: int
    CountFindings: int
    LagSeconds: int | None
    """Of the replica that is most behind, and not on purpose; null: not known, or there is no master."""
    LagTrend: list[int | None]
    """The worst of each of the last 30 minutes, the newest last. Empty: never behind."""
    Protection: Protection
    Successor: Successor
    CandidateKey: Key
    """The best replica, even if automatic failover is off or blocked; port 0: none."""
    CandidateName: str
    IsBlocked: bool
    """An earlier recovery blocks automatic failover until it is acknowledged."""
    HeldBackBy: str
    """Why no automatic recovery would begin now; empty if one would."""
    RecoveriesOff: str
    """Since when and by whom recoveries of this cluster alone are switched off; empty if they are not."""
    RecoveryUID: str
    """Of the recovery that runs, was refused, or is not acknowledged."""
    Flavor: str
    Versions: list[str]


class Standing(TypedDict):
    """The state of everything in a sentence, and who acts."""

    Time: str
    Node: str
    ActingNode: str
    """Empty: no node acts."""
    Term: int
    IsHealthy: bool
    Error: str
    Warnings: list[str]
    RecoveriesEnabled: bool
    RecoveriesOff: str
    """Since when and by whom they are switched off, in words."""
    CountUnacknowledged: int
    Tone: Tone
    Headline: str
    HeadlineClusters: list[str]
    """Names of the clusters whose aliases the headline has, in its order."""
    Detail: str
    Title: str
    """Of the browser's tab."""


class Overview(TypedDict):
    Standing: Standing
    Clusters: list[ClusterState]
    """The worst first, then by alias."""
