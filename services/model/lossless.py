"""Checks whether a master's semi-sync settings are lossless.

*Lossless* means that a commit is confirmed to the client only after a replica has received it, however long
that takes. With weaker settings a failover can lose committed transactions.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from services.model.advice import Advice, Command
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS


@dataclass(frozen=True, slots=True)
class UnsafeSetting:
    """A semi-sync setting that is not lossless, and the statement that fixes it on the master, if any."""

    text: str
    fix: str = ""


def why_not_lossless(master: Instance) -> str:
    """Return why a failover could lose acknowledged commits, or "" (failover rule 3)."""
    worst = next(unsafe_settings(master), None)
    if worst is not None:
        return worst.text
    return (
        "" if master.semi_sync_unbroken else "the replicas have not caught up since semi-sync became lossless"
    )


def unsafe_settings(master: Instance) -> Iterator[UnsafeSetting]:
    """Yield the settings that were not lossless at the master's last poll, most serious first."""
    names, put = master.semi_sync_source_names, "SET PERSIST" if master.can_persist else "SET GLOBAL"
    if master.has_innodb_binlog:
        yield UnsafeSetting("binlog_storage_engine is innodb, which does not support lossless semi-sync")
        return
    if not master.semi_sync_master_enabled:
        # Not SET PERSIST: that would outlast a change of roles, and block the server as a replica.
        yield UnsafeSetting(f"{names.source_enabled} is OFF", f"SET GLOBAL {names.source_enabled} = ON")
    if master.semi_sync_master_wait_point != "AFTER_SYNC":
        point = master.semi_sync_master_wait_point or "unknown"
        yield UnsafeSetting(f"{names.wait_point} is {point}", f"{put} {names.wait_point} = 'AFTER_SYNC'")
    if master.semi_sync_master_timeout_ms < LOSSLESS_TIMEOUT_MS:
        yield UnsafeSetting(
            f"{names.timeout} is {master.semi_sync_master_timeout_ms} ms, not its maximum",
            f"{put} {names.timeout} = {LOSSLESS_TIMEOUT_MS}",
        )
    if not master.semi_sync_master_wait_no_replica:
        yield UnsafeSetting(f"{names.wait_no_replica} is OFF", f"{put} {names.wait_no_replica} = ON")
    if not master.semi_sync_master_status:
        yield UnsafeSetting(f"{names.source_status.capitalize()} was OFF when it was last seen")


def too_few_acks_warning(master: InstanceKey, wait_count: int, replicas: int) -> Advice:
    return Advice(
        f"writes on {master} will hang: its semi-sync wait count is {wait_count}, and "
        f"{replicas or 'none'} of its replicas can acknowledge",
        "start or add a replica, or commit unprotected: ",
        Command("disable-semi-sync-master", master),
    )
