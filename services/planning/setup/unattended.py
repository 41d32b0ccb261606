"""Decides how far ``orchestray setup`` can carry out a plan without a person."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.setup.model import Action, Need, SetupStep
from services.planning.setup.statements import inverses


def split_by_server(steps: Iterable[SetupStep]) -> list[SetupStep]:
    """Return the steps with at most one server each."""
    return [
        replace(step, servers=step.servers[index : index + 1])
        for step in steps
        for index in range(len(step.servers) or 1)
    ]


def count_runnable(steps: Sequence[SetupStep], *, has_tested_workload: bool, is_node_running: bool) -> int:
    """Return the number of steps before the first one that has to wait for a person."""
    for index, step in enumerate(steps):
        if step.need is Need.RELOAD and is_node_running:
            return index + 1
        if (
            step.action is Action.RESTART
            or step.need is Need.RESTARTS
            or (step.action, step.need) == (Action.MANUAL, Need.NOTHING)
            or (step.need is Need.GTID_WORKLOAD and not has_tested_workload)
        ):
            return index
    return len(steps)


def steps_at_stop(
    steps: Sequence[SetupStep], count: int, installed: Collection[InstanceKey]
) -> list[SetupStep]:
    """Return what a person must do before the plan can continue after ``count`` steps.

    ``installed`` has the servers that already have their option files.
    """
    if count and steps[count - 1].need is Need.RELOAD and steps[count:]:
        text = "let the running node read the new key, or its policy could block writes"
        return [SetupStep(Action.MANUAL, text, body=("systemctl reload orchestray",))]
    restarts = [step for step in steps[count:] if step.action is Action.RESTART or step.need is Need.RESTARTS]
    if not restarts or restarts[0] is not steps[count]:
        return list(steps[count : count + 1])
    restarted = {key for step in restarts if step.action is Action.RESTART for key in step.servers}
    skipped = (step for step in steps[:count] if step.need is Need.OPTION_FILE)
    return [*(step for step in skipped if step.servers[0] in restarted - set(installed)), *restarts]


def is_change(step: SetupStep, installed: Collection[InstanceKey]) -> bool:
    """Return whether carrying out the step changes a server or the configuration."""
    if step.need is Need.OPTION_FILE:
        return step.servers[0] in installed
    return step.action in (Action.SQL, Action.CONFIGURATION) or step.need is Need.REPLICATION_HOSTS


def without_pauses(
    steps: Sequence[SetupStep], master: Instance, servers: Iterable[Instance]
) -> list[SetupStep]:
    """Leave out the precautions that would pause commits. Each step has one server."""
    acknowledging = [server.key for server in servers if server.is_replica and is_acknowledging(server)]
    has_spare = not master.semi_sync_master_enabled or len(acknowledging) > master.required_ack_count
    return [
        step
        for step in steps
        if has_spare
        or not (step.is_optional and step.servers[0] in acknowledging and inverses(step.statements))
    ]
