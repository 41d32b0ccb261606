"""Finds semi-sync settings that allow committed writes to be lost, and the statements that fix them."""

from __future__ import annotations

from services.analysis.facts import Facts
from services.model.instance import CheckOutcome
from services.model.lossless import too_few_acks_warning, unsafe_settings
from services.model.plurals import pluralize
from services.model.topology.merging import has_lossless_settings

__all__ = ["blocked_applier_warning", "blocked_commits_warning", "semi_sync_gap"]

_DEFAULT_TIMEOUT_MS = 10_000


def semi_sync_gap(facts: Facts) -> str:
    """Describe the semi-sync settings that are not lossless. Return "" if there are none."""
    master, enabled = facts.instance, facts.count_semi_sync
    if not facts.is_reachable_master or not facts.count_replicas:
        return ""
    if not master.semi_sync_master_enabled and not enabled:
        return ""  # without any semi-sync, the cluster is assumed to be intentionally asynchronous
    gaps, fixes = [], []
    if not master.semi_sync_master_enabled:  # the other settings have no effect while it is off
        off = next(unsafe_settings(master))
        gaps.append(f"{off.text}, although semi-sync is enabled on {pluralize(enabled, 'replica')}")
        fixes.append(off.fix)
    else:
        issues = tuple(unsafe_settings(master))
        gaps += [issue.text for issue in issues]
        fixes += [issue.fix for issue in issues if issue.fix]
        missing = master.semi_sync_master_wait_count - enabled
        if missing > 0:
            wanted = master.semi_sync_master_wait_count
            gaps.append(
                f"writes wait for {pluralize(wanted, 'replica')}, but semi-sync is enabled on {enabled}"
            )
            fixes.append(f"enable it on {missing} more")
    if not gaps:
        return ""
    fix = f" (fix: {'; '.join(fixes)})" if fixes else ""
    return f"a failover from {master.key} can lose committed writes: {'; '.join(gaps)}{fix}"


def blocked_commits_warning(facts: Facts) -> str:
    """Warn about a lossless master whose commits block because it has too few semi-sync replicas."""
    master = facts.instance
    if (
        not facts.is_valid
        or master.read_only
        or not has_lossless_settings(master)
        or not master.semi_sync_master_status
    ):
        return ""
    wanted, clients = master.required_ack_count, _max_connected_clients(facts)
    return too_few_acks_warning(master.key, wanted, clients) if clients < wanted else ""


def blocked_applier_warning(facts: Facts) -> str:
    """Warn about a replica whose SQL thread waits for semi-sync acknowledgements that cannot arrive."""
    replica = facts.instance
    waits = replica.semi_sync_master_enabled and replica.semi_sync_master_status  # OFF after a timeout
    logs = replica.log_bin_enabled and replica.log_replica_updates_enabled
    if not (
        facts.is_valid and replica.is_replica and waits and logs and replica.semi_sync_master_wait_no_replica
    ):
        return ""
    is_brief = replica.semi_sync_master_timeout_ms <= _DEFAULT_TIMEOUT_MS
    if is_brief or _max_connected_clients(facts) >= replica.required_ack_count:
        return ""
    name = replica.semi_sync_source_names.source_enabled
    persisted = f" and run RESET PERSIST IF EXISTS {name}" if replica.can_persist else ""
    return (
        f"the SQL thread of {replica.key} hangs at each commit, because {name} is ON there and too few "
        f"replicas acknowledge: run `orchestray -c disable-semi-sync-master -i {replica.key}`, then remove "
        f"the setting from its option file{persisted}"
    )


def _max_connected_clients(facts: Facts) -> int:
    """Count the semi-sync clients, excluding dead replicas, whose dump threads can linger for minutes."""
    listed = {replica.server_id for replica in facts.instance.registered_replicas}
    down = [replica for replica in facts.replicas if replica.last_check_outcome is CheckOutcome.REFUSED]
    stale = sum(replica.server_id in listed and replica.semi_sync_replica_status for replica in down)
    return max(0, facts.instance.semi_sync_master_clients - stale)
