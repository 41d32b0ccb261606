"""The ``orchestrator`` commands that orchestray does not support, with the reason for each."""

from __future__ import annotations

_COMMANDS_BY_REASON = {
    "Pseudo-GTID is not supported; use GTID, and relocate-replicas or regroup-replicas": (
        "match-replicas rematch regroup-replicas-pgtid"
    ),
    "binlog servers are not supported": "regroup-replicas-bls",
    "searching binary logs and relay logs is not supported; use GTID": (
        "correlate-binlog-pos correlate-relaylog-pos find-binlog-entry last-executed-relay-entry"
    ),
    "host agents are not supported": "custom-command",
    "a node always serves its API; start one with `orchestray serve`": "continuous",
    "a node deploys its schema when it starts": "redeploy-internal-db",
    "it is internal to orchestrator; use get-candidate-replica": "internal-suggest-promoted-replacement",
}
UNSUPPORTED = {name: reason for reason, names in _COMMANDS_BY_REASON.items() for name in names.split()}
