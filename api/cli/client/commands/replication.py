"""Commands that change replication: moves below another server, and the threads and settings of one."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from api.cli.client import printers
from api.cli.client.command import Command, query
from api.cli.client.command import change as any_change

__all__ = ["REPLICATION"]

change = partial(any_change, plans=True)


def _below(
    name: str, description: str, printer: printers.Printer = printers.details_relation, path: str = ""
) -> Command:
    """An instance (-i) goes below another (-d)."""
    path = f"{path or name}/{{instance}}/{{destination}}"
    return change(name, path, printer, "instance destination", description)


def _one(name: str, description: str, printer: printers.Printer = printers.details_instance) -> Command:
    return change(name, f"{name}/{{instance}}", printer, "instance", description)


_MOVES = (
    _below("relocate", "Relocate a replica beneath another instance"),
    _below(
        "relocate-replicas",
        "Relocate all replicas of an instance beneath another",
        printers.details_instances,
    ),
    _below("relocate-below", "The same as relocate"),
    _one("regroup-replicas", "Make one replica of a server the source of the others", printers.details_key),
    _one(
        "regroup-replicas-gtid",
        "Make one replica of a server the source of the others, by GTID",
        printers.details_key,
    ),
    _below("match", "Match a replica beneath another instance by Pseudo-GTID"),
    _one("match-up", "Match a replica one level up by Pseudo-GTID", printers.details_relation),
    _one(
        "match-up-replicas", "Match replicas of an instance one level up by Pseudo-GTID", printers.details_key
    ),
    _below("move-below", "Move a replica beneath its sibling"),
    _below("move-equivalent", "Move a replica beneath another instance by a recorded equal position"),
    # The route is move-below-gtid; orchestrator-client requests one that does not exist.
    _below("move-gtid", "Move a replica beneath another instance by GTID", path="move-below-gtid"),
    _below(
        "move-replicas-gtid", "Move all replicas of an instance beneath another by GTID", printers.details_key
    ),
    _one("move-up", "Move a replica one level up", printers.details_relation),
    _one("move-up-replicas", "Move replicas of an instance one level up", printers.details_instances),
    _below("repoint", "Make a replica replicate from another instance at the same position"),
    _one("repoint-replicas", "Repoint all replicas of an instance to it", printers.details_instances),
    _one("rejoin", "Re-point a deposed master or a lost replica", printers.details_relation),
    _one("make-co-master", "Make an instance the co-master of its master", printers.details_relation),
    _one("take-master", "Swap an instance and its master", printers.details_relation),
    _one("take-siblings", "Turn all siblings of a replica into its replicas", printers.details_relation),
)

_CONTROL = (
    _one("stop-replica", "Stop replication on an instance"),
    _one("stop-replica-nice", "Stop replication on an instance once all that was received is applied"),
    _one("start-replica", "Start replication on an instance"),
    _one("restart-replica", "Stop and start replication on an instance"),
    _one("reset-replica", "Issue RESET REPLICA on an instance"),
    _one("change-master-credentials", "Set the replication credentials of an instance again"),
    _one("detach-replica", "Stop a replica by giving its source a name that cannot be reached"),
    _one("reattach-replica", "Undo detach-replica"),
    _one("detach-replica-master-host", "The same as detach-replica"),
    _one("reattach-replica-master-host", "The same as reattach-replica"),
    _one("enable-gtid", "Make a replica replicate by GTID"),
    _one("disable-gtid", "Make a replica replicate by file and position"),
    _one("skip-query", "Skip the statement at which a replica stopped"),
    _one("gtid-errant-reset-master", "Reset the master's state on a replica to drop errant transactions"),
    _one("gtid-errant-inject-empty", "Inject empty transactions on the master for errant ones"),
    _one("enable-semi-sync-master", "Enable semi-sync on the source side"),
    _one("disable-semi-sync-master", "Disable semi-sync on the source side"),
    _one("enable-semi-sync-replica", "Enable semi-sync on the replica side"),
    _one("disable-semi-sync-replica", "Disable semi-sync on the replica side"),
    _one("set-read-only", "Set an instance read-only"),
    _one("set-writeable", "Set an instance writeable"),
    _one("flush-binary-logs", "Flush binary logs of an instance"),
    change(
        "purge-binary-logs",
        "purge-binary-logs/{instance}/{binlog}",
        printers.details_instance,
        "instance binlog",
        "Purge binary logs up to a file (-n)",
    ),
    change(
        "delay-replication",
        "delay-replication/{instance}/{seconds}",
        printers.details_json,
        "instance seconds",
        "Have a replica lag by so many seconds (-S)",
    ),
    any_change(  # the reply may take a minute
        "master-pos-wait",
        "master-pos-wait/{instance}/{binlog}",
        printers.details_instance,
        "instance binlog",
        "Wait until a replica has executed up to a position of its source (-n file:position)",
    ),
    query(
        "restart-replica-statements",
        "restart-replica-statements/{instance}?q={query}",
        printers.details_json,
        "instance query",
        "Output the statements that stop replication, run one (-q), and start it again",
    ),
)

_FORCIBLE = {one.names[0] for one in _MOVES} - {"rejoin"} | {"restart-replica"}
_BY_PATTERN = {"relocate-replicas", "repoint-replicas", "move-up-replicas", "move-replicas-gtid"}

REPLICATION = tuple(
    replace(
        one, flags=("force",) * (one.names[0] in _FORCIBLE) + ("pattern",) * (one.names[0] in _BY_PATTERN)
    )
    for one in (*_MOVES, *_CONTROL)
)
