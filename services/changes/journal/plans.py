"""Writes and reads the plans in a journal, from which a later term completes a change or rolls it back.

Failovers and operations have different entry kinds and a few different keys, as released.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any

from services.changes.environment import CHANNEL_KIND, DECIDED_KIND, Environment
from services.changes.journal.saved_state import BEFORE_KIND, state_from_json, state_to_json
from services.changes.steps.replication_account import ChannelTemplate
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry
from services.planning.operation import OperationPlan
from services.planning.plan import Plan, SemiSync, Step, StepKind

__all__ = [
    "OPERATION_KIND",
    "PLAN_KIND",
    "JournalledPlan",
    "channels_in",
    "plan_entry",
    "plans_in",
    "restore_environment",
    "steps_from_json",
    "steps_to_json",
]

PLAN_KIND, OPERATION_KIND = "plan", "operation"
"""Kinds of the entries that carry a plan as JSON. Their step number is that of the plan's first step."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalledPlan:
    plan: OperationPlan
    """``left_out`` are the replicas that it loses."""
    before: Mapping[InstanceKey, Instance] = field(default_factory=dict)
    names: Mapping[InstanceKey, InstanceKey] = field(default_factory=dict)
    hook_facts: str = ""
    executed: str = ""
    """What a failed master was last seen to have."""


def plan_entry(
    env: Environment, plan: Plan | OperationPlan, before: Sequence[Instance] = (), executed: str = ""
) -> JournalEntry:
    lost = plan.lost if isinstance(plan, Plan) else dict(plan.left_out)
    values = {
        "steps": json.loads(steps_to_json(plan.steps)),
        "before": json.loads(state_to_json(before)),
        "lost": {str(key): why for key, why in lost.items()},
        "lost_ones": [(*_pair(key), why) for key, why in lost.items()],
        "executed": executed,
        "hooks": env.hook_facts,
    }
    first = plan.steps[0].number if plan.steps else 0
    if isinstance(plan, Plan):
        values["names"] = [_pair(name) for name, key in env.names.items() if key == plan.failed]
        return env.entry(PLAN_KIND, json.dumps(values), first, plan.candidate)
    values |= {
        "names": [(_pair(name), _pair(key)) for name, key in env.names.items()],
        "name": plan.name,
        "subject": str(plan.subject),
        "successor": str(plan.successor) if plan.successor != NO_KEY else "",
        "sources": {str(one.key): str(one.master_key) for one in before if one.master_key.names_a_server},
        "named_channels": json.loads(state_to_json(one for one in before if one.must_name_channel)),
    }
    return env.entry(OPERATION_KIND, json.dumps(values), first)


def _pair(key: InstanceKey) -> tuple[str, int]:
    return key.hostname, key.port


def plans_in(entries: Iterable[JournalEntry], failed: InstanceKey = NO_KEY) -> list[JournalledPlan]:
    """In the order in which they were begun. ``failed`` is the master of a failover."""
    return [_read(entry, failed) for entry in entries if entry.kind in (PLAN_KIND, OPERATION_KIND)]


def _read(entry: JournalEntry, failed: InstanceKey) -> JournalledPlan:
    values = json.loads(entry.detail)
    lost = [(InstanceKey(host, port), why) for host, port, why in values.get("lost_ones", ())]
    plan = OperationPlan(
        name=values.get("name", ""),
        subject=InstanceKey.parse(values["subject"]) if "subject" in values else failed,
        successor=InstanceKey.parse(values["successor"]) if values.get("successor") else entry.instance,
        steps=steps_from_json(json.dumps(values["steps"])),
        left_out=tuple(
            lost or ((InstanceKey.parse(key), why) for key, why in values.get("lost", {}).items())
        ),
    )
    before = state_from_json(json.dumps(values.get("before", [])))
    if entry.kind == PLAN_KIND:
        before = {key: replace(one, master_key=failed) for key, one in before.items()}
        names = {InstanceKey(*name): failed for name in values.get("names", ())}
    else:
        before = before or _implied_states(values, plan)
        names = {InstanceKey(*name): InstanceKey(*key) for name, key in values.get("names", ())}
    return JournalledPlan(
        plan=plan,
        before=before,
        names=names,
        hook_facts=values.get("hooks", ""),
        executed=values.get("executed", ""),
    )


def _implied_states(values: Mapping[str, Any], plan: OperationPlan) -> dict[InstanceKey, Instance]:
    """Release 77a7177 journalled only the sources of an operation's servers. Its masters were writable."""
    named, states = state_from_json(json.dumps(values.get("named_channels", []))), {}
    running = {step.instance for step in plan.steps if "receiver" in step.threads}
    for key in plan.servers:
        source = values.get("sources", {}).get(str(key))
        threads = ThreadState.RUNNING if key in running else ThreadState.STOPPED
        implied = Instance(
            key=key, receiver_state=threads, applier_state=threads, semi_sync_replica_enabled=True
        )
        states[key] = replace(
            named.get(key, implied), master_key=InstanceKey.parse(source) if source else NO_KEY
        )
    return states


def channels_in(entries: Iterable[JournalEntry]) -> dict[InstanceKey, ChannelTemplate]:
    return {
        one.instance: ChannelTemplate(**json.loads(one.detail)) for one in entries if one.kind == CHANNEL_KIND
    }


def restore_environment(
    env: Environment, entries: Sequence[JournalEntry], failed: InstanceKey = NO_KEY
) -> list[OperationPlan]:
    """Give ``env`` all that the interrupted run had learned. Returns its plans."""
    plans = plans_in(entries, failed)
    for one in plans:
        env.before.update(one.before)
        env.names.update(one.names)
    for entry in entries:
        if entry.kind == BEFORE_KIND:
            env.before.update(state_from_json(entry.detail))
        elif entry.kind == DECIDED_KIND:
            env.decided[entry.step_no] = entry.detail
    env.sessions.know(env.before.values())
    for key, template in channels_in(entries).items():
        env.channels[key] = template
        env.sessions.name_channel(key, template.name)
    return [one.plan for one in plans]


def steps_to_json(steps: Sequence[Step]) -> str:
    """The steps as the journal keeps them."""
    return json.dumps(steps, default=_fields_of)


def _fields_of(value: Any) -> dict[str, Any]:
    """Of a data class; ``asdict`` would copy every value, on the way of a failover."""
    values = {field.name: getattr(value, field.name) for field in fields(value)}
    if values.get("kind") is StepKind.DISABLE_EVENTS:  # the previous release stops the scheduler instead
        values.update(kind=StepKind.STOP_SCHEDULER, argument=StepKind.DISABLE_EVENTS.value)
    return values


def steps_from_json(text: str) -> tuple[Step, ...]:
    """Read what ``steps_to_json`` wrote."""

    def step(values: dict[str, object]) -> Step:
        semi_sync = values.pop("semi_sync")
        for name in ("instance", "source"):
            key = values[name]
            assert isinstance(key, dict)
            values[name] = InstanceKey(**key)
        if values.get("argument") == StepKind.DISABLE_EVENTS.value:
            values.update(kind=values["argument"], argument="")
        values["kind"] = StepKind(values["kind"])
        values["semi_sync"] = SemiSync(**semi_sync) if isinstance(semi_sync, dict) else None
        return Step(**values)  # type: ignore[arg-type]

    return tuple(step(values) for values in json.loads(text))
