"""Warns of privileges that an enabled feature will need, before a failure makes it run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from services.config import Settings, settings_for
from services.config.settings import values_in_use
from services.model.abilities import Feature
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.monitoring.inventory import Inventory
from services.policies.features import REJOINING_POLICIES, rebuild_features, rewind_features

_ACCOUNT = "the account of MySQLTopologyUser"


def missing_feature_grants(inventory: Inventory, settings: Settings, _now: float) -> Iterator[str]:
    """Yield one warning for each key and fix, with the servers that it concerns."""
    rejoins, moves_events = (values_in_use(settings, key) for key in ("RejoinPolicy", "MoveScheduledEvents"))
    if settings.ObserveOnly or (rejoins.isdisjoint(REJOINING_POLICIES) and True not in moves_events):
        return
    topology = inventory.last_topology
    lacking: defaultdict[tuple[str, str], list[InstanceKey]] = defaultdict(list)
    for cluster in topology.clusters:
        own = settings_for(settings, cluster.name, cluster.alias)
        for server in topology.instances_of(cluster) if cluster.instance_keys[1:] else ():
            if server.is_last_check_valid and not server.in_group:
                for need in _unmet_needs(server, own):
                    lacking[need].append(server.key)
    for (problem, grant), keys in sorted(lacking.items()):
        yield (
            f"{problem}, because a privilege is missing on {name_list(sorted(keys))}: on the master, "
            f"GRANT {grant} TO {_ACCOUNT}"
        )


def _unmet_needs(server: Instance, settings: Settings) -> Iterator[tuple[str, str]]:
    if server.missing_feature_privileges:
        events = (Feature.EVENTS,) if settings.MoveScheduledEvents else ()
        for problem, features in (
            ("RejoinPolicy: rebuilds may be refused", rebuild_features(settings)),
            ("RejoinByRewind: rewinds will be refused", rewind_features(settings)),
            ("MoveScheduledEvents: events may not be moved", events),
        ):
            if names := [name for feature, name in server.missing_feature_privileges if feature in features]:
                yield problem, f"{', '.join(names)} ON *.*"
    needs_account = (
        settings.RejoinPolicy in REJOINING_POLICIES and server.is_replica and not server.is_mariadb
    )
    # The account is read rarely, so a server that has just become a replica seems to have none.
    is_denied = any(feature is Feature.REJOIN for feature, _ in server.missing_feature_privileges)
    is_available = server.replication_credentials_available or settings.has_replication_account
    if needs_account and is_denied and not is_available:
        yield "RejoinPolicy: rejoins may be refused", "SELECT ON mysql.slave_master_info"
