"""Commands that move replicas to another source, or control a server's replication threads and settings."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from api.cli.client import printers
from api.cli.client.command import Command, query
from api.cli.client.command import change as any_change

change = partial(any_change, plans=True)


def _move(
    name: str, description: str, printer: printers.Printer = printers.details_relation, path: str = ""
) -> Command:
    """Define a command that moves an instance (-i), or its replicas, to a new source (-d)."""
    return change(name, f"{path or name}/{{instance}}/{{destination}}", printer, description)


def _action(name: str, description: str, printer: printers.Printer = printers.details_instance) -> Command:
    return change(name, f"{name}/{{instance}}", printer, description)


_MOVES = (
    _move("relocate", "Relocate a replica beneath another instance"),
    _move(
        "relocate-replicas",
        "Relocate all replicas of an instance beneath another",
        printers.details_instances,
    ),
    _move("relocate-below", "Alias for relocate"),
    _action("regroup-replicas", "Move a server's replicas under one of them", printers.details_key),
    _action("regroup-replicas-gtid", "Like regroup-replicas, using GTID", printers.details_key),
    _move("match", "Refused, because Pseudo-GTID is not supported: use relocate"),
    _action("match-up", "Refused, like match: use move-up", printers.details_relation),
    _action("match-up-replicas", "Refused, like match: use move-up-replicas", printers.details_key),
    _move("move-below", "Move a replica beneath its sibling"),
    _move("move-equivalent", "Move a replica beneath another instance by recorded equivalent positions"),
    # The route is move-below-gtid. orchestrator-client requests a route that does not exist.
    _move("move-gtid", "Move a replica beneath another instance by GTID", path="move-below-gtid"),
    _move(
        "move-replicas-gtid", "Move all replicas of an instance beneath another by GTID", printers.details_key
    ),
    _action("move-up", "Move a replica one level up", printers.details_relation),
    _action("move-up-replicas", "Move an instance's replicas one level up", printers.details_instances),
    _move("repoint", "Make a replica replicate from another instance at the same position"),
    _action("repoint-replicas", "Repoint an instance's replicas back to it", printers.details_instances),
    _action("rejoin", "Re-point a deposed master or a lost replica", printers.details_relation),
    _action("make-co-master", "Make an instance the co-master of its master", printers.details_relation),
    _action("take-master", "Swap an instance and its master", printers.details_relation),
    _action("take-siblings", "Turn all siblings of a replica into its replicas", printers.details_relation),
)

_CONTROL = (
    _action("stop-replica", "Stop replication on an instance"),
    _action("stop-replica-nice", "Stop replication on an instance once its relay log has been applied"),
    _action("start-replica", "Start replication on an instance"),
    _action("restart-replica", "Stop and start replication on an instance"),
    _action("reset-replica", "Issue RESET REPLICA on an instance"),
    _action("change-master-credentials", "Reapply the replication credentials of an instance"),
    _action("detach-replica", "Detach a replica by making its source host name invalid"),
    _action("reattach-replica", "Undo detach-replica"),
    _action("detach-replica-master-host", "Alias for detach-replica"),
    _action("reattach-replica-master-host", "Alias for reattach-replica"),
    _action("enable-gtid", "Make a replica replicate by GTID"),
    _action("disable-gtid", "Make a replica replicate by file and position"),
    _action("skip-query", "Skip the statement at which a replica stopped"),
    _action("gtid-errant-reset-master", "Remove errant GTIDs from a replica by running RESET MASTER"),
    _action("gtid-errant-inject-empty", "Inject an empty transaction on the master for each errant GTID"),
    _action("reconcile-memory-tables", "Reconcile the errant GTIDs that only emptied MEMORY tables"),
    _action("enable-semi-sync-master", "Enable semi-sync on the source side"),
    _action("disable-semi-sync-master", "Disable semi-sync on the source side"),
    _action("reconnect-replicas", "Reconnect the replicas for which the commits of a master wait"),
    _action("enable-semi-sync-replica", "Enable semi-sync on the replica side"),
    _action("disable-semi-sync-replica", "Disable semi-sync on the replica side"),
    _action("set-read-only", "Set an instance read-only"),
    _action("set-writeable", "Set an instance writeable"),
    _action("promote-standby", "Detach a standby master from its external source and make it writable"),
    _action("flush-binary-logs", "Flush binary logs of an instance"),
    change(
        "purge-binary-logs",
        "purge-binary-logs/{instance}/{binlog}",
        printers.details_instance,
        "Purge binary logs up to a file (-n)",
    ),
    change(
        "delay-replication",
        "delay-replication/{instance}/{seconds}",
        printers.details_json,
        "Set the replication delay of a replica, in seconds (-S)",
    ),
    any_change(  # the reply may take a minute
        "master-pos-wait",
        "master-pos-wait/{instance}/{binlog}",
        printers.details_instance,
        "Wait until a replica has executed up to a position of its source (-n file:position)",
    ),
    query(
        "restart-replica-statements",
        "restart-replica-statements/{instance}?q={query}",
        printers.details_json,
        "Output the statements that stop replication, run a query (-q), and restart replication",
    ),
)

_HAS_FORCE = {cmd.names[0] for cmd in _MOVES} - {"rejoin"} | {"restart-replica", "promote-standby"}
_HAS_PATTERN = {"relocate-replicas", "repoint-replicas", "move-up-replicas", "move-replicas-gtid"}
_COMMANDS_BY_FLAG = {"force": _HAS_FORCE, "pattern": _HAS_PATTERN}

REPLICATION = tuple(
    replace(cmd, flags=tuple(flag for flag, names in _COMMANDS_BY_FLAG.items() if cmd.names[0] in names))
    for cmd in (*_MOVES, *_CONTROL)
)
