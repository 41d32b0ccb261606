"""Chooses the configuration keys that a cluster lacks for the recommended setup, and the steps to add."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from services.model.instance import Instance
from services.model.topology.merging import has_lossless_settings
from services.model.versions import Version
from services.planning.credentials import CREDENTIALS_QUERY, account_keys, replication_user
from services.planning.setup import costs
from services.planning.setup.model import Action, Need, ServerSetup, SetupGoal, SetupStep

REBUILD_SCRIPT = "/usr/local/bin/mariadb-rebuild"
_RELOAD = "and reload a running node"


def can_acknowledge(replica: Instance, master: Instance) -> bool:
    is_complete = not replica.sql_delay_seconds and not replica.has_replication_filters
    return replica.master_key == master.key and is_complete and not master.has_innodb_binlog


def has_no_spare(master: Instance, replicas: Sequence[Instance]) -> bool:
    """Return whether only one replica can acknowledge, unless lossless semi-sync already runs with more."""
    is_chosen = has_lossless_settings(master) and len(replicas) > 1
    return _count_able(master, replicas) == 1 and not is_chosen


def _count_able(master: Instance, replicas: Sequence[Instance]) -> int:
    return sum(can_acknowledge(replica, master) for replica in replicas)


def missing_keys(master: Instance, replicas: Sequence[Instance], goal: SetupGoal) -> dict[str, Any]:
    """Return the recommended keys that the configuration does not set. Semi-sync by hand needs none."""
    able = _count_able(master, replicas)
    if not goal.is_managed and (goal.is_manual or "DurabilityPolicy" in goal.given_keys or not able):
        return {}
    keys: dict[str, Any] = {}
    if not goal.is_managed:
        keys["DurabilityPolicy"] = "lossless"
    if has_no_spare(master, replicas) or (able == 1 and not goal.is_managed):
        keys["OnLastReplicaLost"] = "continue"
    can_clone = not master.is_mariadb and Version.parse(master.version).numbers >= (8, 0, 17)
    can_use_script = master.is_mariadb and "RebuildProcesses" not in goal.given_keys
    if "RejoinPolicy" not in goal.given_keys:
        can_rebuild = can_clone or can_use_script or goal.has_rebuild_processes
        keys["RejoinPolicy"] = "rebuild" if can_rebuild else "auto"
    if can_use_script and keys.get("RejoinPolicy", goal.rejoin_policy) == "rebuild":
        keys["RebuildProcesses"] = (REBUILD_SCRIPT,)
    if "RejoinPolicy" in keys:  # not to an operator who has chosen a policy, as it needs powerful grants
        keys["RejoinByRewind"] = True
    if "RecoveryPeriodBlockMinutes" not in goal.given_keys:
        keys["RecoveryPeriodBlockSeconds"] = 60
    # The survivor of a pair has no replica to copy from.
    if (master.is_mariadb or len(replicas) == 1) and "ReplicationCredentialsQuery" not in goal.given_keys:
        keys["ReplicationUser"] = replication_user(replicas)
    if keys.keys() - goal.given_keys:  # alone, it is no reason for a plan: a takeover names it when needed
        keys["CloseConnectionsAfterTakeover"] = True
    return {name: value for name, value in keys.items() if name not in goal.given_keys}


def configuration_steps(keys: Mapping[str, Any], text: str, *first_costs: str) -> Iterator[SetupStep]:
    """Yield a step that adds keys which can be set per cluster, if there are any."""
    if keys:
        text += f": add to the configuration, or to this cluster's ClusterSettings, {_RELOAD}"
        cost = "; ".join([*first_costs, *filter(None, map(costs.OF_KEY.get, keys))])
        yield SetupStep(Action.CONFIGURATION, text, body=_json_lines(keys), cost=cost)


def credentials_steps(
    master: ServerSetup, replicas: Sequence[ServerSetup], goal: SetupGoal, keys: Mapping[str, Any]
) -> Iterator[SetupStep]:
    """Yield the step for the replication account, also if a query was set for another cluster's sake."""
    lacks_row = goal.credentials_query == CREDENTIALS_QUERY and not master.has_credentials_row
    if "ReplicationUser" in keys or lacks_row:
        yield account_step(replication_user(replica.instance for replica in replicas))


def account_step(user: str) -> SetupStep:
    text = (
        "takeovers and rejoins need the replication account, with its password or a ${VARIABLE} in place of "
        f"PASSWORD: add to this cluster's ClusterSettings, {_RELOAD}"
    )
    return SetupStep(
        Action.CONFIGURATION, text, body=_json_lines(account_keys(user)), need=Need.REPLICATION_PASSWORD
    )


def rebuild_script_steps(keys: Mapping[str, Any], servers: Sequence[ServerSetup]) -> Iterator[SetupStep]:
    if "RebuildProcesses" not in keys:
        return
    hosts = list(dict.fromkeys(server.instance.key.hostname for server in servers))
    as_service, folder = "runuser -u orchestray --", "/var/lib/orchestray/.ssh"
    text = (
        "for rebuilds, install mariadb-backup on the servers. Then on each orchestray host, install the "
        "rebuild script, and let the service's user log in to the servers as root (docs/operate/rebuild.md)"
    )
    lines = (
        f"orchestray template mariadb-rebuild >{REBUILD_SCRIPT} && chmod 755 {REBUILD_SCRIPT}",
        f"install -d -m 700 -o orchestray -g orchestray /var/lib/orchestray {folder}",
        f"test -e {folder}/id_ed25519 || {as_service} ssh-keygen -q -t ed25519 -N '' -f {folder}/id_ed25519",
        f"ssh-keyscan {shlex.join(hosts)} | {as_service} tee -a {folder}/known_hosts",
        *(
            f"ssh {shlex.quote(f'root@{host}')} 'cat >>.ssh/authorized_keys' <{folder}/id_ed25519.pub"
            for host in hosts
        ),
    )
    yield SetupStep(Action.MANUAL, text, body=lines, need=Need.REBUILD_ACCESS)
    names = shlex.join(str(server.instance.key) for server in servers)
    text = "test the script's access on each orchestray host; this changes nothing"
    test = f"{as_service} {REBUILD_SCRIPT} --check {names}"
    yield SetupStep(Action.MANUAL, text, body=(test,), need=Need.REBUILD_ACCESS)


def keys_of(step: SetupStep) -> dict[str, Any]:
    """Return the keys that a step adds to the configuration."""
    return json.loads(f"{{{''.join(step.lines)}}}") if step.action is Action.CONFIGURATION else {}


def _json_lines(keys: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(",\n".join(f'"{name}": {json.dumps(value)}' for name, value in keys.items()).splitlines())
