"""Plans and saved server states, as the leader of a later term reads them from the journal."""

from __future__ import annotations

import json
from dataclasses import replace

from services.changes.environments import dry_run_environment
from services.changes.journal.plans import OPERATION_KIND, decode_steps, encode_steps, plan_entry, read_plans
from services.changes.journal.saved_state import decode_states, encode_states
from services.config import Settings
from services.model.channel import Channel
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.plan import SemiSync, Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import Threads
from tests.support.changes.fakes import FakeLease
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, plan_of, transactions


def test_plan_steps_survive_encoding_and_decoding() -> None:
    plan = plan_of(
        master("m:1-7", **LOSSLESS),
        acknowledging("a", "m:1-5", promotion_rule="must"),
        acknowledging("b", "m:1-6", "m:5-8"),
    )
    read = decode_steps(encode_steps(plan.steps))
    assert read == plan.steps
    semi_sync = next(step.semi_sync for step in read if step.kind is StepKind.SEMI_SYNC_SOURCE)
    assert isinstance(semi_sync, SemiSync)


def test_a_saved_server_state_survives_json() -> None:
    before = Instance(
        key=InstanceKey("::1", 3307),
        read_only=True,
        super_read_only=False,
        receiver_state=ThreadState.OTHER,
        applier_state=ThreadState.STOPPED,
        semi_sync_available=True,
        semi_sync_master_wait_point="AFTER_COMMIT",
        semi_sync_master_wait_count=2,
        semi_sync_master_timeout_ms=2**64 - 1,
        semi_sync_master_wait_no_replica=False,
    )
    assert decode_states(json.loads(json.dumps(encode_states([before])))) == {before.key: before}


def test_the_saved_state_keeps_the_name_of_the_replication_channel() -> None:
    several = (Channel(name="east"), Channel(name="west"))
    before = Instance(key=InstanceKey("r", 3306), channel_name="west", channels=several)
    read = decode_states(json.loads(json.dumps(encode_states([before]))))[before.key]
    assert read.needs_channel_name
    assert read.channel_name == "west"
    earlier = [{k: v for k, v in encode_states([before])[0].items() if not k.startswith("channel")}]
    assert not decode_states(earlier)[before.key].needs_channel_name


def test_a_plan_entry_keeps_lost_replicas_and_the_masters_last_position() -> None:
    lost = {InstanceKey("::1", 3307): "it hangs", InstanceKey("db1", 3306): "its disk is full"}
    plan, executed = replace(plan_of(master(), acknowledging("a")), left_out=lost), transactions("m:1-9")
    entry = plan_entry(dry_run_environment(Settings(), FakeLease()), plan, executed=executed)

    (read,) = read_plans([entry], key("m"))

    assert (dict(read.plan.left_out), read.executed, read.plan.steps) == (lost, executed, plan.steps)
    released = {"steps": [], "before": [], "lost": {"db1:3306": "its disk is full"}, "executed": ""}
    (read,) = read_plans([replace(entry, detail=json.dumps(released))])
    assert read.plan.left_out == {InstanceKey("db1", 3306): "its disk is full"}


def test_the_states_before_an_operation_of_77a7177_are_inferred_from_its_sources() -> None:
    steps = (
        Step(number=1, stage=1, kind=StepKind.MOVE, instance=key("a"), source=key("b"), threads=Threads.BOTH),
        Step(number=2, stage=2, kind=StepKind.SET_READ_ONLY, instance=key("m")),
    )
    released = {
        "name": "relocate", "subject": "a:3306", "successor": "", "steps": encode_steps(steps), "hooks": "",
        "sources": {"a:3306": "m:3306", "b:3306": "m:3306"}, "named_channels": [], "names": [],
    }  # fmt: skip
    entry = dry_run_environment(Settings(), FakeLease()).entry(OPERATION_KIND, json.dumps(released))

    (read,) = read_plans([entry])

    states = {str(name): (one.master_key.hostname, one.receiver_state) for name, one in read.before.items()}
    running, stopped = ThreadState.RUNNING, ThreadState.STOPPED
    assert states == {"a:3306": ("m", running), "b:3306": ("m", stopped), "m:3306": ("", stopped)}
    assert read.plan.steps == steps and not read.before[key("m")].read_only
