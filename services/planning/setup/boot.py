"""Judges how the servers would start after a crash, as far as SQL shows that.

A running server shows its persisted variables, and the values that it was started with unless they were set
since. It does not show its option file.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from services.model.advice import Command
from services.model.binlog_gap import updates_variable
from services.model.topology.merging import LOSSLESS_TIMEOUT_MS, has_lossless_settings
from services.model.versions import Version
from services.planning.setup.model import ServerSetup, SetupGoal

_TRUNCATES_SINCE = (10, 6, 2)
_FIXED_IN = ((10, 6, 19), (10, 11, 9), (11, 1, 6), (11, 2, 5), (11, 4, 3), (11, 5, 2))
"""The first release of each MariaDB series with the fix for MDEV-33465. Later series all have it."""
_ROLE = "init_rpl_role = SLAVE"
_TRUNCATION = "after a crash, it removes transactions from its binary log that replicas already have"


@dataclass(frozen=True, slots=True)
class BootRisk:
    """A setting with which a server would start, and which breaks the lossless guarantee."""

    message: str
    fix: str
    loses_writes: bool = False


def boot_risks(master: ServerSetup, replicas: Sequence[ServerSetup], goal: SetupGoal) -> list[BootRisk]:
    """Return the risks in a cluster that is meant to be lossless. In others, a loss is reported anyway."""
    if not _is_protected(master, goal):
        return []
    risks = [*_writable_boot(master), *_truncating_boot(master)]
    risks += (risk for one in replicas if one.instance.read_only for risk in _writable_boot(one))
    return risks if goal.is_managed else [*risks, *_persisted_semi_sync(master, replicas)]


def boot_notes(master: ServerSetup, goal: SetupGoal) -> Iterator[str]:
    """Describe what the guarantee assumes about the option files, and what follows a master's restart."""
    if not _is_protected(master, goal):
        return
    key, lines = master.instance.key, f"{master.read_only_variable} = ON in each"
    if not goal.is_managed:
        lines += f", and the semi-sync settings of docs/start/servers.md in that of {key}"
    yield f"check cannot read option files: writes stay protected after a restart only with {lines}"
    if not (goal.is_managed or goal.reopens_master or master.boots_writable):
        yield (
            f"if {key} restarts read-only, it stays so until you run {Command('set-writeable', key)}; "
            "a DurabilityPolicy or RecoverNonWriteableMaster would do that"
        )
    if _truncates_by_role(master) and not master.boots_writable:
        yield f"{key} was started with {_ROLE}: {_TRUNCATION}, so it may need a failover to resume writes"


def due_restart(master: ServerSetup, goal: SetupGoal) -> str:
    """Describe the restart that a plan leaves out, because it never restarts the master. Or return ""."""
    server = master.instance
    if not goal.is_managed or server.log_replica_updates_enabled:
        return ""
    return (
        f"{server.key} runs without {updates_variable(server)}, so after a switch it cannot acknowledge "
        "commits until it has restarted with that option: once its option file has it, restart it "
        "with `orchestray rolling-restart`"
    )


def truncates_by_semi_sync(server: ServerSetup) -> bool:
    """Return whether replica-side semi-sync at boot makes crash recovery truncate the binary log."""
    is_enabled = server.boot_value(server.replica_names.replica_enabled) == "ON"
    return is_enabled and _can_truncate(server) and not _has_truncation_fix(server)


def _truncates_by_role(server: ServerSetup) -> bool:
    return server.has_replica_role and _can_truncate(server) and _has_truncation_fix(server)


def _can_truncate(server: ServerSetup) -> bool:
    return server.instance.is_mariadb and Version.parse(server.instance.version).numbers >= _TRUNCATES_SINCE


def _has_truncation_fix(server: ServerSetup) -> bool:
    numbers = Version.parse(server.instance.version).numbers
    return numbers >= (11, 6) or any(numbers[:2] == fixed[:2] and numbers >= fixed for fixed in _FIXED_IN)


def _is_protected(master: ServerSetup, goal: SetupGoal) -> bool:
    return goal.is_managed or has_lossless_settings(master.instance)


def _boots_lossless(server: ServerSetup) -> dict[str, bool | None]:
    """Return for each semi-sync variable whether it starts with a lossless value, or None if unknown."""
    names = server.source_names
    wanted = {names.source_enabled: "ON", names.wait_point: "AFTER_SYNC", names.wait_no_replica: "ON"}
    values = {name: server.boot_value(name) for name in (*wanted, names.timeout)}
    return {
        name: None
        if value is None
        else (value == wanted[name] if name in wanted else int(value) >= LOSSLESS_TIMEOUT_MS)
        for name, value in values.items()
    }


def _writable_boot(server: ServerSetup) -> Iterator[BootRisk]:
    # With lossless semi-sync from the start, a replaced master has no replicas, and confirms nothing.
    if server.boots_writable and not all(_boots_lossless(server).values()):
        key, name = server.instance.key, server.read_only_variable
        yield BootRisk(
            f"{key} starts writable: if it restarts after a failover, it can acknowledge writes that the new "
            "master lacks",
            _fix(server, name, "ON"),
            loses_writes=True,
        )


def _truncating_boot(master: ServerSetup) -> Iterator[BootRisk]:
    """A master that starts read-only is replaced if it has lost data. A writable one reuses the GTIDs."""
    key, is_writable = master.instance.key, master.boots_writable
    if truncates_by_semi_sync(master):
        name = master.replica_names.replica_enabled
        message = f"{key} starts with {name} = ON: {_TRUNCATION} (MDEV-33465)"
        yield BootRisk(message, _fix(master, name, "OFF"), loses_writes=is_writable)
    elif _truncates_by_role(master) and is_writable:
        message = f"{key} starts writable and with {_ROLE}: {_TRUNCATION}, and reuses their GTIDs"
        yield BootRisk(message, _fix(master, "read_only", "ON"), loses_writes=True)


def _persisted_semi_sync(master: ServerSetup, replicas: Sequence[ServerSetup]) -> Iterator[BootRisk]:
    for name, is_lossless in _boots_lossless(master).items():
        if name in master.persisted and not is_lossless:
            yield _persisted_risk(master, name, "it restarts without lossless semi-sync")
    for replica in replicas:
        name = replica.source_names.source_enabled
        if replica.persisted.get(name) == "ON":
            yield _persisted_risk(replica, name, "its SQL thread hangs after a restart")


def _persisted_risk(server: ServerSetup, name: str, effect: str) -> BootRisk:
    key = server.instance.key
    message = f"{name} is persisted as {server.persisted[name]} on {key}, so {effect}"
    return BootRisk(message, f"on {key}: RESET PERSIST {name};")


def _fix(server: ServerSetup, name: str, value: str) -> str:
    statements = map(str, (*server.reset_persisted({name: value}), server.confirm_sql(name)))
    return f"on {server.instance.key}, once {name} = {value} is in its option file: {'; '.join(statements)};"
