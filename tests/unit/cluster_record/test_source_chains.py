"""Promotions by hand are found through rings and through several levels of replicas."""

from dataclasses import replace

from services.cluster_record.outside_promotions import find_outside_promotion, replicates_from
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey


def _servers(*links):
    def key(name):
        return InstanceKey(name, 3306)

    return {
        key(name): Instance(
            key=key(name),
            master_key=key(source),
            read_only=True,
            is_last_check_valid=True,
            receiver_state=ThreadState.RUNNING,
        )
        for name, source in links
    }


def test_the_only_writable_co_master_takes_the_place_of_the_other_even_if_it_has_just_failed():
    passive, active = _servers("ab", "ba").values()
    active = replace(active, read_only=False, is_last_check_valid=False)
    assert find_outside_promotion(passive, {passive.key: passive, active.key: active}) == active.key


def test_a_replica_receives_through_any_number_of_intermediate_masters():
    servers = _servers("ab", "bc", "cd", "dm")
    assert replicates_from(servers, servers[InstanceKey("a", 3306)], InstanceKey("m", 3306))
