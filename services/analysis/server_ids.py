"""Finds replicas that share a server_id. They replicate, but neither can follow the other in a failover."""

from __future__ import annotations

from collections import defaultdict

from services.analysis.facts import Facts
from services.model.advice import NO_ADVICE, Advice
from services.model.instance import ThreadState
from services.model.keys import InstanceKey
from services.model.plurals import name_list, pluralize

_DISCONNECTED = ThreadState.STOPPED, ThreadState.OTHER
_FIX = "give each a unique server_id with SET GLOBAL and in its option file, then restart its replication"


def duplicate_server_id_warning(facts: Facts) -> Advice:
    source, by_id = facts.instance, defaultdict[int, list[InstanceKey]](list)
    for replica in facts.replicas:
        if replica.is_last_check_valid and replica.server_id and not replica.is_galera_node:
            by_id[replica.server_id].append(replica.key)
    if shared := [
        f"{name_list(keys)} share server_id {number}" for number, keys in by_id.items() if keys[1:]
    ]:
        return Advice(f"{'; '.join(shared)}, so a failover to one of them loses the others", _FIX)
    # The dump thread of a replica that has stopped or left can linger for a minute.
    gone = {entry.key for entry in source.departures} | {
        peer.key
        for peer in facts.replicas
        if not peer.is_last_check_valid or peer.receiver_state in _DISCONNECTED
    }
    known = len(source.registered_replicas) + source.unlisted_replicas <= facts.count_replicas + len(gone)
    if known or not source.unlisted_replicas or source.is_unlisted_new or not facts.is_valid:
        return NO_ADVICE
    return Advice(
        f"SHOW REPLICAS on {source.key} omits "
        f"{pluralize(source.unlisted_replicas, 'connected replica')}, which a failover would leave "
        "behind. If it lasts, replicas share a server_id",
        f"{_FIX}. If it is a binary log reader, such as mysqlbinlog, give it an account of its own instead",
    )
