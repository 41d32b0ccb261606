"""Extracts the ProxySQL addresses and hostgroups from the settings."""

from __future__ import annotations

from services.config import Settings
from services.integrations.proxies.hostgroups import Hostgroups
from services.model.keys import InstanceKey

__all__ = ["all_proxies", "configured_hostgroups", "configured_proxies", "uses_proxysql"]


def uses_proxysql(settings: Settings) -> bool:
    return any(_all_addresses(settings))


def all_proxies(settings: Settings) -> list[InstanceKey]:
    return _parse_addresses(",".join(_all_addresses(settings)), settings.ProxySQLAdminPort)


def configured_proxies(settings: Settings) -> list[InstanceKey]:
    """Return the admin addresses of the proxies in one cluster's settings."""
    return _parse_addresses(settings.ProxySQLAdminAddress, settings.ProxySQLAdminPort)


def configured_hostgroups(settings: Settings) -> tuple[Hostgroups, ...]:
    """Return the writer and reader hostgroups in one cluster's settings."""
    if settings.ProxySQLHostgroups:
        pairs = (pair.partition("/") for pair in settings.ProxySQLHostgroups)
        return tuple(Hostgroups(int(writer), int(reader) if reader else None) for writer, _, reader in pairs)
    writer, reader = settings.ProxySQLWriterHostgroup, settings.ProxySQLReaderHostgroup
    return (Hostgroups(writer, None if reader in (0, writer) else reader),) if writer else ()


def _all_addresses(settings: Settings) -> tuple[str, ...]:
    per_cluster = (values.get("ProxySQLAdminAddress", "") for values in settings.ClusterSettings.values())
    return settings.ProxySQLAdminAddress, *per_cluster


def _parse_addresses(addresses: str, port: int) -> list[InstanceKey]:
    return sorted({InstanceKey.parse(address, port) for address in addresses.replace(",", " ").split()})
