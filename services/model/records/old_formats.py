"""Converts what earlier releases stored to the current format.

Old rows arrive when a store is opened, a raft log is replayed, a snapshot is installed or a backup is
restored. Each decoder therefore converts what it reads, and nothing writes an old format.
"""

from __future__ import annotations

import re
from typing import Any

from services.model.channel import ThreadState
from services.model.downtime_kinds import REBUILDING, DowntimeKind
from services.model.keys import InstanceKey
from services.model.raised_limits import RaisedLimit

type Json = dict[str, Any]

_MEMBER_COLUMNS = (
    "key server_uuid role is_detached is_writable has_left history acknowledging_run is_unconfirmed "
    "was_promoted was_restored diverged_run orphaned_gtids are_gtids_reused old_orphans old_errant"
)
_STATES = {"was_promoted": "has own writes", "was_restored": "unverified"}
_PLACES = {"has_left": "left", "is_unconfirmed": "unknown", "is_detached": "detached"}
_STAND_INS = {
    "disable-events": "stop-scheduler",
    "refetch-relay-log": "start-replication",
    **dict.fromkeys(("undo-transactions", "verify-undo", "reset-position"), "verify"),
}
_RESTART = re.compile(r"rolling-restart [0-9a-f]{6}( \(stopping\))?")
_LIMIT = re.compile(r"\b(max_connections|thread_pool_[a-z_]+)=(\d{1,10})>(\d{1,10})>(\d{1,10})\b")


def kind_from_reason(reason: str) -> DowntimeKind:
    """Recognize the exact reasons in which releases up to 3bf5d16f kept the kind of their own downtimes."""
    if restart := _RESTART.fullmatch(reason):
        return DowntimeKind.STOP if restart[1] else DowntimeKind.RESTART
    return DowntimeKind.REBUILD if reason == REBUILDING else DowntimeKind.OPERATOR


def limits_from_tag(value: str) -> dict[str, RaisedLimit]:
    """Parse the raised limits, which 3bf5d16f kept in the value of their tag."""
    return {name: RaisedLimit(*map(int, values)) for name, *values in _LIMIT.findall(value)}


def key_fields(host: str, port: int) -> Json:
    return {"hostname": host, "port": port}


def convert_member(row: list[Any]) -> Json:
    """Name the values of a cluster's member. 0fbb477 stored rows, to which later builds added columns."""
    old = dict(zip(_MEMBER_COLUMNS.split(), row, strict=False))
    extra = (old.get("old_orphans"), old.get("old_errant"))  # GTIDs, or only a flag
    state = next((state for flag, state in _STATES.items() if old.get(flag)), "following")
    baseline = {
        "place": next((place for flag, place in _PLACES.items() if old.get(flag)), "in the tree"),
        "extra_gtids": ",".join(dict.fromkeys(gtids for gtids in extra if gtids and isinstance(gtids, str))),
    }
    state = old["history"] if old["history"] in ("ahead", "diverged") else state
    return old | {"key": key_fields(*old["key"]), "state": state, "baseline": old | baseline}


def convert_durability(record: Json) -> Json:
    """Restore ``is_held``, which releases up to 3bf5d16f stored as a start time of 1."""
    return record | {"started_at": 0, "is_held": True} if record.get("started_at") == 1 else record


def convert_step(step: Json) -> Json:
    """Restore a kind that releases up to 3bf5d16f stored as the first word of another kind's argument."""
    kind, _, argument = step.get("argument", "").partition(" ")
    return step | {"kind": kind, "argument": argument} if _STAND_INS.get(kind) == step["kind"] else step


def convert_cause(cause: Json) -> Json:
    """Restore the code of a refusal by the write gate, which releases up to 3bf5d16f stored separately."""
    return cause | {"code": cause.get("newer_code", cause["code"])}


def convert_plan(plan: Json) -> Json:
    """Add the lost replicas that 291b2ca stored by name, and the states that 77a7177 left out."""
    lost = [(*_pair(name), why) for name, why in plan.get("lost", {}).items()]
    before = _states_from_sources(plan) if "sources" in plan and "before" not in plan else []
    return {"lost_ones": lost, "before": before} | plan


def _states_from_sources(plan: Json) -> list[Json]:
    """That release changed only clusters with a writable master, and named the threads that had run."""
    named = {(state["host"], state["port"]): state for state in plan.get("named_channels", ())}
    servers = {(*step[role].values(),) for step in plan["steps"] for role in ("instance", "source")}
    running = {
        (*step["instance"].values(),) for step in plan["steps"] if "receiver" in step.get("threads", "")
    }
    states = []
    for host, port in sorted(servers - {("", 0)}):
        threads = ThreadState.RUNNING if (host, port) in running else ThreadState.STOPPED
        source = plan["sources"].get(f"{host}:{port}")
        implied = {"host": host, "port": port, "receiver_state": threads, "applier_state": threads}
        states.append(named.get((host, port), implied) | {"source": _pair(source) if source else ("", 0)})
    return states


def _pair(name: str) -> tuple[str, int]:
    key = InstanceKey.parse(name)
    return key.hostname, key.port
