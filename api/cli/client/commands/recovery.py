"""Commands for failure analysis, recoveries and takeovers, and to preview or explain a recovery."""

from __future__ import annotations

from api.cli.client import outlook_printers, printers
from api.cli.client.command import HINT, change, query

__all__ = ["RECOVERY"]

RECOVERY = (
    query(
        "replication-analysis",
        "replication-analysis",
        printers.analysis,
        "Request an analysis of potential crash incidents in all known topologies",
    ),
    query("problems", "problems", printers.problems, "List the servers that are down, stopped or lagging"),
    # orchestrator-client sends two requests, and the second arrives after the recovery has finished.
    # This client sends a single request that includes the candidate.
    change(
        "recover",
        "recover/{instance}{to}",
        printers.details_key,
        "Do auto-recovery given a dead instance, optionally to a candidate (-d)",
    ),
    change(
        "recover-lite",
        "recover-lite/{instance}{to}",
        printers.details_key,
        "Recover a failed server without running hooks",
    ),
    change("end-deposal", "end-deposal/{instance}", printers.details_key, "Stop fencing a deposed master"),
    change(
        "follow-promotion",
        "follow-promotion/{instance}/{destination}",
        printers.details_key,
        "Record that a server (-d) was manually promoted to replace this master",
    ),
    change(
        "ack-cluster-recoveries",
        "ack-recovery/cluster/{hint}?comment={reason}",
        printers.details_text,
        "Acknowledge recoveries of a cluster; this unblocks future ones",
    ),
    change(
        "ack-all-recoveries",
        "ack-all-recoveries?comment={reason}",
        printers.details_text,
        "Acknowledge all recoveries; this unblocks future ones",
    ),
    change(
        "disable-global-recoveries",
        "disable-global-recoveries?owner={owner}&reason={reason}",
        printers.details_text,
        "Disallow automated recoveries",
        needs="",
    ),
    change(
        "enable-global-recoveries",
        "enable-global-recoveries",
        printers.details_text,
        "Allow automated recoveries",
    ),
    change(
        "disable-recoveries",
        "disable-recoveries/{hint}?owner={owner}&reason={reason}&duration={duration}",
        printers.details_text,
        "Disable automated recoveries of a cluster (-a) for a duration (-u; default 10m, 0s: indefinitely)",
        needs=f"{HINT} reason",
    ),
    change(
        "enable-recoveries",
        "enable-recoveries/{hint}",
        printers.details_text,
        "Allow automated recoveries of a cluster (-a) again",
    ),
    query(
        "check-global-recoveries",
        "check-global-recoveries",
        printers.details_text,
        "Show whether automated recoveries are enabled",
    ),
    change(
        "graceful-master-takeover",
        "graceful-master-takeover/{hint}{to}",
        printers.details_successor,
        "Gracefully replace a running master with a replica, which -d may specify",
        plans=True,
        flags=("end-transactions", "force"),
    ),
    change(
        "graceful-master-takeover-auto",
        "graceful-master-takeover-auto/{hint}{to}",
        printers.details_successor,
        "Gracefully promote a replica (-d, or the best one), and start replication on the old master",
        plans=True,
        flags=("end-transactions", "force"),
    ),
    change(
        "force-master-failover",
        "force-master-failover/{hint}",
        printers.details_successor,
        "Fail over the master of a cluster, regardless of its state",
        plans=True,
        flags=("accept-loss",),
    ),
    change(
        "force-master-takeover",
        "force-master-takeover/{hint}/{destination}",
        printers.details_successor,
        "Fail over the master of a cluster to a specific replica (-d), regardless of the master's state",
        plans=True,
        flags=("accept-loss",),
    ),
    change(
        "rebuild",
        "rebuild/{instance}{to}",
        printers.message,
        "Replace all data on a server with a copy, or add a new server to a cluster (-a); needs --confirm",
        plans=True,
        flags=("confirm", "accept-loss", "wait", "cluster"),
    ),
    change(
        "rewind",
        "rewind/{instance}",
        printers.message,
        "Undo the transactions that only a crashed master has, and make it a replica; needs --confirm",
        plans=True,
        flags=("confirm", "wait"),
    ),
    change(
        "retire",
        "retire/{instance}",
        printers.details_key,
        "Remove a replica or an old master for good: drain it, end its replication, and forget it",
        plans=True,
    ),
    change(
        "test-replication-login",
        "test-replication-login/{instance}",
        printers.message,
        "Test now whether the cluster's next master would accept the replication account",
    ),
    query(
        "operations",
        "operations",
        printers.operations,
        "List running and recent operations, with their progress",
    ),
    query(
        "operation",
        "operations/{uid}",
        printers.operation,
        "Show the steps and progress of an operation (--uid)",
    ),
    change(
        "cancel-operation",
        "cancel-operation/{uid}",
        printers.details_text,
        "Cancel an operation (--uid) before its next step, and roll it back",
    ),
    change(
        "submit-masters-to-kv-stores",
        "submit-masters-to-kv-stores/{alias}",
        printers.details_pairs,
        "Submit a cluster's master (-a), or all masters, to key-value stores",
        needs="",
    ),
    query("proxysql-test", "proxysql/test", printers.details_texts, "Test the login to each ProxySQL"),
    query(
        "proxysql-servers",
        "proxysql/servers",
        printers.proxysql_servers,
        "List the runtime servers of each ProxySQL: proxy, hostgroup, server, status and weight",
    ),
    query(
        "outlook",
        "v2/clusters",
        outlook_printers.clusters,
        "Show for each cluster which replica would be promoted if its master died now, or why none would",
    ),
    query(
        "rehearse",
        "v2/clusters/{hint}/rehearsal",
        outlook_printers.rehearsal,
        "Show what would happen if the master of a cluster died now, step by step",
    ),
    query(
        "cluster-record",
        "v2/clusters/{hint}/record",
        outlook_printers.cluster_record,
        "Show the recorded master of a cluster, the state of each member, and what differs from the record",
    ),
    query(
        "explain",
        "v2/recoveries/{uid}",
        outlook_printers.explanation,
        "Show what the last recovery, or another (--uid), decided and why, and how long each step took",
        needs="",
    ),
    query(
        "replay",
        "v2/recoveries/{uid}",
        outlook_printers.replay,
        "Show the server states that the last recovery, or another (--uid), saw, and recompute its decision",
        needs="",
    ),
)
