"""Writes plans to the journal and reads them back, so that a later term can complete or roll back a change.

For compatibility with released versions, failovers and operations differ in entry kind and in a few keys.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from services.changes.environment import CHANNEL_KIND, DECIDED_KIND, Environment
from services.changes.expected_servers import StoredIdentity
from services.changes.journal.saved_state import BEFORE_KIND, state_from_json, state_to_json
from services.changes.steps.replication_account import ChannelTemplate
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import JournalEntry
from services.planning.plan import FailoverPlan, Plan, SemiSync, Step
from services.planning.step_kinds import KINDS_BY_NAME, REPLACING_DATA, StepKind
from services.planning.step_options import Threads

PLAN_KIND, OPERATION_KIND = "plan", "operation"
"""The kinds of the entries that hold a plan as JSON. Their step number is that of the plan's first step."""
_STORED_AS = {
    StepKind.DISABLE_EVENTS: StepKind.STOP_SCHEDULER,
    StepKind.REFETCH_RELAY_LOG: StepKind.START_REPLICATION,
    # An earlier release only shows these: it leaves a rewind open, and the server tagged.
    StepKind.UNDO_TRANSACTIONS: StepKind.VERIFY,
    StepKind.VERIFY_UNDO: StepKind.VERIFY,
    StepKind.RESET_POSITION: StepKind.VERIFY,
}
"""Kinds that earlier releases lack, and what those run instead. The argument begins with the real kind."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalledPlan:
    plan: Plan
    """The plan. Its ``left_out`` field lists the replicas that will be lost."""
    before: Mapping[InstanceKey, Instance] = field(default_factory=dict)
    names: Mapping[InstanceKey, InstanceKey] = field(default_factory=dict)
    hook_facts: str = ""
    executed: str = ""
    """The failed master's last known executed GTID set."""
    expected: Sequence[StoredIdentity] = ()


def plan_entry(
    env: Environment, plan: Plan, before: Sequence[Instance] = (), executed: str = ""
) -> JournalEntry:
    lost = plan.left_out
    values = {
        "steps": encode_steps(plan.steps),
        "before": json.loads(state_to_json(before)),
        "lost": {str(key): why for key, why in lost.items()},
        "lost_ones": [(*key_pair(key), why) for key, why in lost.items()],
        "executed": executed,
        "expected": env.sessions.expected.stored(
            (plan.subject, plan.successor, *(step.source for step in plan.steps))
        ),
        "hooks": env.hooks.facts_text if env.hooks is not None else "",
    }
    first = plan.steps[0].number if plan.steps else 0
    if isinstance(plan, FailoverPlan):
        values["names"] = [key_pair(name) for name, key in env.state.names.items() if key == plan.subject]
        return env.entry(PLAN_KIND, json.dumps(values), first, plan.successor)
    values |= {
        "names": [(key_pair(name), key_pair(key)) for name, key in env.state.names.items()],
        "name": plan.name,
        "subject": str(plan.subject),
        "successor": str(plan.successor) if plan.successor != NO_KEY else "",
        "sources": {
            str(server.key): str(server.master_key)
            for server in before
            if server.master_key.is_server_address
        },
        "named_channels": json.loads(state_to_json(server for server in before if server.needs_channel_name)),
    }
    return env.entry(OPERATION_KIND, json.dumps(values), first)


def key_pair(key: InstanceKey) -> tuple[str, int]:
    return key.hostname, key.port


def read_plans(entries: Iterable[JournalEntry], failed: InstanceKey = NO_KEY) -> list[JournalledPlan]:
    """Return the journalled plans in the order they were started. ``failed`` is a failover's old master."""
    return [_decode_plan(entry, failed) for entry in entries if entry.kind in (PLAN_KIND, OPERATION_KIND)]


def _decode_plan(entry: JournalEntry, failed: InstanceKey) -> JournalledPlan:
    values = json.loads(entry.detail)
    lost = [(InstanceKey(host, port), why) for host, port, why in values.get("lost_ones", ())]
    plan = Plan(
        name=values.get("name", ""),
        subject=InstanceKey.parse(values["subject"]) if "subject" in values else failed,
        successor=InstanceKey.parse(values["successor"]) if values.get("successor") else entry.instance,
        steps=decode_steps(values["steps"]),
        left_out=dict(lost or ((InstanceKey.parse(key), why) for key, why in values.get("lost", {}).items())),
    )
    before = state_from_json(json.dumps(values.get("before", [])))
    if entry.kind == PLAN_KIND:
        before = {key: replace(server, master_key=failed) for key, server in before.items()}
        names = {InstanceKey(*name): failed for name in values.get("names", ())}
    else:
        before = before or _infer_legacy_states(values, plan)
        names = {InstanceKey(*name): InstanceKey(*key) for name, key in values.get("names", ())}
    return JournalledPlan(
        plan=plan,
        before=before,
        names=names,
        hook_facts=values.get("hooks", ""),
        executed=values.get("executed", ""),
        expected=values.get("expected", ()),
    )


def _infer_legacy_states(values: Mapping[str, Any], plan: Plan) -> dict[InstanceKey, Instance]:
    """Infer server states for release 77a7177, which journalled only sources. Its masters were writable."""
    named, states = state_from_json(json.dumps(values.get("named_channels", []))), {}
    running = {step.instance for step in plan.steps if step.threads.has_receiver}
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


def read_channel_templates(entries: Iterable[JournalEntry]) -> dict[InstanceKey, ChannelTemplate]:
    return {
        entry.instance: ChannelTemplate(**json.loads(entry.detail))
        for entry in entries
        if entry.kind == CHANNEL_KIND
    }


def restore_environment(
    env: Environment, entries: Sequence[JournalEntry], failed: InstanceKey = NO_KEY
) -> list[Plan]:
    """Restore the state of an interrupted change from its journal into ``env``, and return its plans."""
    plans = read_plans(entries, failed)
    for journalled in plans:
        env.state.before.update(journalled.before)
        env.state.names.update(journalled.names)
    in_order = iter(plans)
    for entry in entries:
        if entry.kind in (PLAN_KIND, OPERATION_KIND):
            env.sessions.expected.restore(next(in_order).expected)
        elif entry.kind in REPLACING_DATA:
            env.sessions.expected.before_replacing_data(entry.instance, KINDS_BY_NAME[entry.kind])
        elif entry.kind == BEFORE_KIND:
            env.state.before.update(state_from_json(entry.detail))
        elif entry.kind == DECIDED_KIND:
            env.state.decided[entry.step_no] = entry.detail
    env.sessions.register_instances(env.state.before.values())
    for key, template in read_channel_templates(entries).items():
        env.state.channels[key] = template
        env.sessions.set_channel_name(key, template.name)
    return [journalled.plan for journalled in plans]


def encode_steps(steps: Iterable[Step]) -> list[dict[str, Any]]:
    """Convert steps to the journal's JSON values. Earlier releases reject any additional field."""
    return [_encode_step(step) for step in steps]


def _encode_step(step: Step) -> dict[str, Any]:
    values: dict[str, Any] = msgspec.to_builtins(step)
    del values["options"]
    values["argument"] = step.options.encode()
    if step.kind in _STORED_AS:
        argument = f"{step.kind.value} {values['argument']}".rstrip()
        values.update(kind=_STORED_AS[step.kind].value, argument=argument)
    return values


def decode_steps(encoded: Iterable[Mapping[str, Any]]) -> tuple[Step, ...]:
    """Read steps that this or an earlier release has journalled."""
    return tuple(map(_decode_step, encoded))


def _decode_step(encoded: Mapping[str, Any]) -> Step:
    values = dict(encoded)
    argument = values.pop("argument", "")
    kind, named = KINDS_BY_NAME.get(values["kind"]), KINDS_BY_NAME.get(argument.partition(" ")[0])
    if named in _STORED_AS and _STORED_AS[named] is kind:
        kind = named
    if kind is None:
        raise ValueError(f"unknown kind of step: {values['kind']}")
    values.update(
        kind=kind,
        instance=InstanceKey(**values["instance"]),
        source=InstanceKey(**values["source"]),
        semi_sync=SemiSync(**values["semi_sync"]) if values["semi_sync"] else None,
        options=kind.options.decode(argument),
        threads=Threads(values.get("threads", "")),
    )
    return Step(**values)
