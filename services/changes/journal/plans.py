"""Writes plans to the journal and reads them back, so that a later term can complete or roll back a change.

Failovers and operations differ in the kind of the entry, and in a few keys.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, get_type_hints

import msgspec

from services.changes.environment import CHANNEL_KIND, DECIDED_KIND, Environment
from services.changes.expected_servers import StoredIdentity
from services.changes.journal.saved_state import BEFORE_KIND, decode_states, encode_states
from services.changes.steps.replication_account import ChannelTemplate
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.old_formats import convert_plan, convert_step
from services.model.records.recoveries import JournalEntry
from services.planning.plan import FailoverPlan, Plan, Step
from services.planning.step_kinds import KINDS_BY_NAME, REPLACING_DATA

PLAN_KIND, OPERATION_KIND = "plan", "operation"
"""The kinds of the entries that hold a plan as JSON. Their step number is that of the plan's first step."""
_STEP_TYPES = get_type_hints(Step)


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
    values = {
        "steps": encode_steps(plan.steps),
        "before": encode_states(before),
        "lost_ones": reason_rows(plan.left_out),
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
    }
    return env.entry(OPERATION_KIND, json.dumps(values), first)


def key_pair(key: InstanceKey) -> tuple[str, int]:
    return key.hostname, key.port


def reason_rows(why: Mapping[InstanceKey, str]) -> list[tuple[str, int, str]]:
    return [(*key_pair(key), text) for key, text in why.items()]


def parse_reasons(rows: Iterable[Sequence[Any]]) -> dict[InstanceKey, str]:
    return {InstanceKey(host, port): why for host, port, why in rows}


def read_plans(entries: Iterable[JournalEntry], failed: InstanceKey = NO_KEY) -> list[JournalledPlan]:
    """Return the journalled plans in the order they were started. ``failed`` is a failover's old master."""
    return [_decode_plan(entry, failed) for entry in entries if entry.kind in (PLAN_KIND, OPERATION_KIND)]


def _decode_plan(entry: JournalEntry, failed: InstanceKey) -> JournalledPlan:
    values = convert_plan(json.loads(entry.detail))
    plan = Plan(
        name=values.get("name", ""),
        subject=InstanceKey.parse(values["subject"]) if "subject" in values else failed,
        successor=InstanceKey.parse(values["successor"]) if values.get("successor") else entry.instance,
        steps=decode_steps(values["steps"]),
        left_out=parse_reasons(values["lost_ones"]),
    )
    before = decode_states(values["before"])
    if entry.kind == PLAN_KIND:
        before = {key: replace(server, master_key=failed) for key, server in before.items()}
        names = {InstanceKey(*name): failed for name in values.get("names", ())}
    else:
        names = {InstanceKey(*name): InstanceKey(*key) for name, key in values.get("names", ())}
    return JournalledPlan(
        plan=plan,
        before=before,
        names=names,
        hook_facts=values.get("hooks", ""),
        executed=values.get("executed", ""),
        expected=values.get("expected", ()),
    )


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
            env.state.before.update(decode_states(json.loads(entry.detail)))
        elif entry.kind == DECIDED_KIND:
            env.state.decided[entry.step_no] = entry.detail
    env.sessions.register_instances(env.state.before.values())
    for key, template in read_channel_templates(entries).items():
        env.state.channels[key] = template
        env.sessions.set_channel_name(key, template.name)
    return [journalled.plan for journalled in plans]


def encode_steps(steps: Iterable[Step]) -> list[dict[str, Any]]:
    return [_encode_step(step) for step in steps]


def _encode_step(step: Step) -> dict[str, Any]:
    values: dict[str, Any] = msgspec.to_builtins(step)
    del values["options"]
    return values | {"argument": step.options.encode()}


def decode_steps(encoded: Iterable[dict[str, Any]]) -> tuple[Step, ...]:
    return tuple(_decode_step(convert_step(values)) for values in encoded)


def _decode_step(values: dict[str, Any]) -> Step:
    if (kind := KINDS_BY_NAME.get(values["kind"])) is None:
        raise ValueError(f"unknown kind of step: {values['kind']}")
    fields = {name: msgspec.convert(values[name], _STEP_TYPES[name]) for name in values if name != "argument"}
    return Step(**fields, options=kind.options.decode(values.get("argument", "")))
