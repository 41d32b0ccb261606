"""Typed step options keep the released journal format, and every kind of step has options and an action."""

import json

import pytest

from services.changes.journal.plans import decode_steps, encode_steps
from services.changes.steps import actions
from services.model.coordinates import BinlogCoordinates
from services.model.external_channel import ExternalChannel
from services.model.keys import InstanceKey
from services.model.records.durability_record import DurabilityRecord
from services.model.scheduled_event import ScheduledEvent
from services.planning import step_options as options
from services.planning.plan import Step
from services.planning.rejoin.rewind import REWINDING
from services.planning.step_kinds import StepKind

A, B = InstanceKey("a", 3306), InstanceKey("fd00::2", 3307)
RELEASED_FIELDS = {
    "number", "stage", "kind", "instance", "source", "source_name", "gtid_set", "by_position", "place",
    "semi_sync", "semi_sync_replica", "argument", "threads", "may_hang", "required", "what", "undo",
}  # fmt: skip
RELEASED_ARGUMENTS = [
    (StepKind.VERIFY, options.NoOptions(), ""),
    (StepKind.DRAIN, options.ApplierOptions(starts_applier=True), "start-applier"),
    (StepKind.STOP_RECEIVER, options.ApplierOptions(even_if_stalled=True), "even-if-stalled"),
    (StepKind.RECHECK_OLD_MASTER, options.OldMasterOptions(has_lost_data=True), "has-lost-data"),
    (StepKind.RECHECK_OLD_MASTER, options.OldMasterOptions(even_if_writable=True), "even-if-writable"),
    (StepKind.REPOINT, options.RepointOptions(discards_surplus=True), "discard-surplus"),
    (StepKind.REPOINT, options.RepointOptions(expected_position="binlog.000002:4"), "binlog.000002:4"),
    (StepKind.MOVE, options.MoveOptions(reconnects=True), "again"),
    (StepKind.MOVE_UP, options.MoveOptions(origin=B), "fd00::2:3307"),
    (StepKind.REJOIN, options.RejoinOptions(A), "a:3306"),
    (StepKind.CHECK_TAKEOVER, options.TakeoverOptions(kills_blockers=True), "end-transactions"),
    (StepKind.SET_READ_ONLY, options.ReadOnlyOptions(all_accounts=True), "all"),
    (StepKind.SET_READ_ONLY, options.ReadOnlyOptions(fences=True), "ending-sessions"),
    (StepKind.SEMI_SYNC_REPLICA, options.SemiSyncOptions(enabled=False), "0"),
    (StepKind.EXECUTE_RETRIEVED, options.RelayLogOptions(applies_all=True), "all"),
    (StepKind.SET_DELAY, options.DelayOptions(60), "60"),
    (StepKind.PURGE_LOGS, options.PurgeOptions("binlog.000003"), "binlog.000003"),
    (StepKind.KILL_QUERY, options.KillOptions(17), "17"),
    (StepKind.ENABLE_EVENTS, options.EventOptions((ScheduledEvent("shop", "tidy"),)), '[["shop", "tidy"]]'),
    (StepKind.COPY_DATA, options.CopyOptions(by_hook=True), "by-hook"),
    (
        StepKind.CHECK_REBUILD,
        options.CopyOptions(must_be_empty=True, accepts_loss=True),
        "must-be-empty accept-loss",
    ),
    (StepKind.RECORD_DURABILITY, options.DurabilityOptions(DurabilityRecord()), DurabilityRecord().to_json()),
    (StepKind.AWAIT_REPLICAS, options.AwaitOptions(1, (A, B)), "1 a:3306 fd00::2:3307"),
    (StepKind.CONFIRM_BLOCKED, options.BlockedOptions(needs_waiting_commits=True), "commits-wait"),
    (StepKind.SWITCH, options.SwitchOptions(), ""),
]
RELEASED_EXTERNAL_OPTIONS = (
    '{"channels":[{"name":"","source":{"hostname":"a","port":3306},"user":"","options":[["SSL","1"]],'
    '"filters":[],"receives":true,"applies":true,"origins":[],"unlogged_gtids":[],"error":"","obstacle":""}],'
    '"moves":false,"is_forced":false}'
)


@pytest.mark.parametrize(("kind", "typed", "argument"), RELEASED_ARGUMENTS)
def test_options_are_journaled_in_the_released_format(kind, typed, argument):
    step = Step(number=1, stage=1, kind=kind, instance=A, options=typed)
    (encoded,) = encode_steps([step])
    assert (encoded.keys(), encoded["argument"]) == (RELEASED_FIELDS, argument)
    assert decode_steps([encoded]) == (step,)
    assert step in {step}


def test_the_options_of_external_channels_only_add_fields_to_the_released_format():
    typed = options.ExternalOptions(channels=(ExternalChannel(source=A, options=(("SSL", "1"),)),))
    assert options.ExternalOptions.decode(RELEASED_EXTERNAL_OPTIONS) == typed
    released, current = json.loads(RELEASED_EXTERNAL_OPTIONS), json.loads(typed.encode())
    assert released.pop("channels")[0].items() <= current.pop("channels")[0].items()
    assert released.items() <= current.items()


REWIND = options.RewindOptions(BinlogCoordinates("binlog.000002", 4), "0-1-8..9", "0-1-7")


@pytest.mark.parametrize(
    ("kind", "typed", "stand_in"),
    [
        (StepKind.REFETCH_RELAY_LOG, options.RefetchOptions(may_have_acknowledged=True), "start-replication"),
        (StepKind.DISABLE_EVENTS, options.NoOptions(), "stop-scheduler"),
        *((kind, REWIND, "verify") for kind in REWINDING),
    ],
)
def test_a_step_that_a_release_stored_as_another_kind_is_read(kind, typed, stand_in):
    step = Step(number=1, stage=1, kind=kind, instance=A, options=typed)
    (encoded,) = encode_steps([step])
    assert (encoded.keys(), encoded["kind"]) == (RELEASED_FIELDS, kind.value)
    released = encoded | {"kind": stand_in, "argument": f"{kind.value} {encoded['argument']}".rstrip()}
    assert decode_steps([encoded, released]) == (step, step)


def test_every_family_of_options_has_an_example():
    examples = {
        options.ExternalOptions,
        options.RefetchOptions,
        options.RewindOptions,
        *(type(typed) for _, typed, _ in RELEASED_ARGUMENTS),
    }
    assert examples == {kind.options for kind in StepKind}


@pytest.mark.parametrize("wrong", [options.NO_OPTIONS, options.KillOptions(1)])
def test_a_step_needs_the_options_of_its_kind(wrong):
    with pytest.raises(TypeError):
        Step(number=1, stage=1, kind=StepKind.SET_DELAY, instance=A, options=wrong)


def test_a_kind_without_an_action_fails_the_import(monkeypatch):
    actions.load_actions()
    monkeypatch.delitem(actions._ACTIONS, StepKind.FLUSH_LOGS)
    with pytest.raises(ImportError, match="flush-logs"):
        actions.load_actions()
