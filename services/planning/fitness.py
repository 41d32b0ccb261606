"""Judges from `MASTER_SETTINGS` whether a server is fit to be the master, and describes what is not."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache

from services.model.advice import NO_ADVICE, Advice
from services.model.filters import ignores_only_system_schemas
from services.model.instance import Instance
from services.model.master_settings import MASTER_SETTINGS, Effect, Setting, SettingValues, is_any_closed
from services.model.plurals import name_list
from services.model.versions import Version


@dataclass(frozen=True, slots=True)
class Mismatch:
    setting: Setting
    value: str
    wanted: str
    """The current master's value or, for a setting that closes the server, the value that opens it."""

    def __str__(self) -> str:
        if self.setting.is_secret:
            return f"{self.setting.name} differs"
        return f"{self.setting.name} is {_literal(self.value)} instead of {_literal(self.wanted)}"


def mismatches(effect: Effect, server: Instance, master: Instance) -> tuple[Mismatch, ...]:
    """Return the server's settings that have this effect. Settings that were never read have none."""
    wanted = () if effect is Effect.CLOSED else master.master_settings
    if server.master_settings is None or wanted is None:
        return ()
    return _compare(effect, server.master_settings, wanted)


@lru_cache(maxsize=256)  # most servers of a fleet have the same settings
def _compare(effect: Effect, values: SettingValues, wanted: SettingValues) -> tuple[Mismatch, ...]:
    ours, theirs = dict(values), dict(wanted)
    pairs = (
        Mismatch(setting, ours.get(setting.name, setting.usual), theirs.get(setting.name, setting.usual))
        for setting in MASTER_SETTINGS
        if setting.effect is effect
    )
    return tuple(pair for pair in pairs if pair.setting.applies(pair.value, pair.wanted))


def is_closed(server: Instance) -> bool:
    return is_any_closed(server.master_settings)


def is_last_resort(replica: Instance) -> bool:
    """Return whether the replica is promoted only if no other one has all acknowledged writes."""
    return replica.may_have_other_rows or replica.is_retired or replica.is_unrouted or is_closed(replica)


def why_unrouted(server: Instance) -> str:
    fact = "is not named by HAProxy's writer checks, so applications could not write to it"
    return f"{fact} (add it to the writer listener)" if server.is_unrouted else ""


def is_offline(server: Instance) -> bool:
    """Return whether the server locks out its replicas too, unless their account is an administrator."""
    return "offline_mode" in dict(server.master_settings or ())


def why_closed(server: Instance) -> str:
    """Return `closed_advice` as a phrase that follows the server's name, or ""."""
    advice = closed_advice(server)
    return advice and f"{advice.cause} ({advice.fix})"


def closed_advice(server: Instance) -> Advice:
    """Name the settings that make the server unfit for the writes of applications, without its own name."""
    found = mismatches(Effect.CLOSED, server, server)
    facts = " and ".join(f"{item.setting.name} = {item.value}" for item in found)
    is_writable = server.is_mariadb and all(map(_permits_writes_on_mariadb, found))
    effect = "which is only for rescuing data" if is_writable else "so applications cannot write to it"
    return Advice(f"has {facts}, {effect}", _fix(server, found)) if facts else NO_ADVICE


def _permits_writes_on_mariadb(found: Mismatch) -> bool:
    return found.setting.name == "innodb_force_recovery" and found.value in ("1", "2", "3")


def closed_warning(server: Instance) -> str:
    why = why_closed(server)
    return why and f"{server.key} {why}"


def blocked_hosts_advice(server: Instance) -> Advice:
    """Name the hosts that the server refuses with error 1129, without its own name."""
    if not server.blocked_hosts:
        return NO_ADVICE
    flush = (
        "FLUSH LOCAL HOSTS" if server.is_mariadb else "SET GLOBAL host_cache_size = @@global.host_cache_size"
    )
    return Advice(
        f"blocks the clients on {name_list(server.blocked_hosts)} after failed handshakes (error 1129)",
        f"run {flush} there to clear its host cache, and raise max_connect_errors",
    )


def drawbacks(server: Instance, master: Instance) -> Iterator[str]:
    """Describe how the server is weaker than the master, or different. Each text begins with a verb."""
    if server.unverified_tables:
        yield f"may have other rows in non-transactional tables since its crash ({server.unverified_tables})"
    if ignores_only_system_schemas(server):
        yield f"has replication filters ({server.replication_filters}), so its accounts and data may differ"
    if blocked := blocked_hosts_advice(server):
        yield f"{blocked.cause}: {blocked.fix}"
    if weaker := mismatches(Effect.WEAKER, server, master):
        facts = ", ".join(map(str, weaker))
        yield f"protects commits less than {master.key}: {facts} ({_fix(server, weaker)})"
    if different := mismatches(Effect.DIFFERENT, server, master):
        yield f"is configured differently from {master.key}: {', '.join(map(str, different))}"


def _fix(server: Instance, found: tuple[Mismatch, ...]) -> str:
    def assignments(*, needs_restart: bool) -> list[str]:
        chosen = (item for item in found if item.setting.needs_restart is needs_restart)
        return [f"{_variable_name(server, item.setting)} = {item.wanted}" for item in chosen]

    fixes = []
    if dynamic := assignments(needs_restart=False):
        fixes.append(f"run SET GLOBAL {', GLOBAL '.join(dynamic)} there")
    if static := assignments(needs_restart=True):
        fixes.append(f"restart it with {' and '.join(static)}")
    return ", and ".join(fixes)


def _variable_name(server: Instance, setting: Setting) -> str:
    has_old_names = Version.parse(server.version).numbers < ((11, 1) if server.is_mariadb else (5, 7, 20))
    return setting.name.replace("transaction_", "tx_") if has_old_names else setting.name


def _literal(value: str) -> str:
    return value if value.replace(".", "").isdigit() or value in ("ON", "OFF") else f"'{value}'"
