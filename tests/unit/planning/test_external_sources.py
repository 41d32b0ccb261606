"""How the cluster record, the write gate and the planners treat masters with an external source."""

from dataclasses import replace

from services.cluster_record.stored_format import decode_record, encode_record
from services.cluster_record.write_gate import WriteReason
from services.model.advice_kinds import AdviceKind
from services.model.durability_policy import DurabilityPolicy
from services.model.external_channel import ExternalChannel
from services.model.records.durability_record import DurabilityRecord, Protection
from services.planning.plan import Refusal
from services.planning.rollback import plan_rollback
from services.planning.step_kinds import StepKind
from tests.unit.planning.builders import UUIDS, key
from tests.unit.planning.recorded_site import BOOTED, Site, makes_writable

CHANNEL = ExternalChannel(source=key("x"), user="feed", origins=(UUIDS["x"],))


def attaches_channel(plan):
    return any(step.kind is StepKind.ATTACH_EXTERNAL for step in plan.steps)


def test_a_migration_master_that_restarts_read_only_is_not_a_standby():
    site = Site(external_channels=(CHANNEL,))
    site.set("m", **BOOTED)
    assert (
        not site.failed_conditions() and makes_writable(site.failover()) and attaches_channel(site.failover())
    )
    assert decode_record(encode_record(site["m"].cluster_record)) == site["m"].cluster_record


def test_a_standby_that_restarts_writable_remains_a_standby():
    site = Site(external_channels=(CHANNEL,), read_only=True)
    site.set("m", read_only=False, started_at=5000)
    assert "has restarted writable" in str(site.finding().reasons)
    assert attaches_channel(site.failover()) and not makes_writable(site.failover())
    site.set("m", read_only=True)
    site.set("m", read_only=False)
    assert makes_writable(site.failover())


def test_a_standby_that_loses_its_channel_is_not_made_writable():
    site = Site(external_channels=(CHANNEL,), read_only=True)
    site.set("m", external_channels=())
    assert site.failed_conditions(WriteReason.READ_ONLY_ROOT) == {AdviceKind.ROLE}
    assert "promote-standby" in str(site.finding().reasons) and makes_writable(
        site.request("promote-standby")
    )


def test_external_transactions_are_not_errant_on_a_replica_that_was_polled_later():
    site = Site(external_channels=(CHANNEL,), read_only=True)
    site.set("a", "m:1-5 x:1-3")
    assert not site["a"].gtid_errant and not makes_writable(site.failover())


def test_an_unmovable_channel_blocks_a_takeover_but_not_a_failover():
    site = Site(external_channels=(replace(CHANNEL, obstacle="it does not use GTID"),))
    assert "does not use GTID" in site.request("graceful-master-takeover", other="a").reason
    assert makes_writable(site.failover()) and not attaches_channel(site.failover())


def test_the_rollback_of_a_takeover_restores_the_channel_last():
    site = Site(external_channels=(CHANNEL,))
    site.set("a", replication_lag_seconds=0)
    plan = site.request("graceful-master-takeover", other="a")
    last = plan_rollback(plan.steps[: plan.steps.index(plan.switch) + 1], site.topology.instances)[-1]
    assert (last.kind, last.instance, last.options.channels) == (
        StepKind.ATTACH_EXTERNAL,
        key("m"),
        (CHANNEL,),
    )


def test_an_unprotected_master_is_replaced_only_if_it_is_a_standby():
    for is_standby in (False, True):
        site = Site(external_channels=(CHANNEL,), read_only=is_standby)
        site.inventory.set_registered(key("m"), durability=DurabilityRecord(protection=Protection.SUSPENDED))
        site.kill("m")
        decided = site.failover(durability=DurabilityPolicy(name="lossless"))
        assert isinstance(decided, Refusal) is not is_standby
        assert not makes_writable(decided) if is_standby else "was unprotected" in decided.reason


def test_an_unprotected_standby_is_not_replaced_by_a_replica_that_lacks_any_of_its_transactions():
    for replicated, is_refused in (("m:1-5 x:1-3", True), ("m:1-6 x:1", True), ("m:1-6 x:1-3", False)):
        site = Site(external_channels=(CHANNEL,), read_only=True)
        site.inventory.set_registered(key("m"), durability=DurabilityRecord(protection=Protection.SUSPENDED))
        site.set("m", read_only=False, started_at=5000)
        site.set("m", "m:1-6 x:1-3", read_only=True)
        site.set("a", replicated)
        site.kill("m")
        decided = site.failover(durability=DurabilityPolicy(name="lossless"))
        assert isinstance(decided, Refusal) is is_refused
