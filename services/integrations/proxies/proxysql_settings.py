"""Extracts the ProxySQL addresses and hostgroups from the settings."""

from __future__ import annotations

from services.config import Settings
from services.config.settings import values_in_use
from services.integrations.proxies.hostgroups import Hostgroups
from services.model.keys import InstanceKey


def uses_proxysql(settings: Settings) -> bool:
    return any(values_in_use(settings, "ProxySQLAdminAddress"))


def all_proxies(settings: Settings) -> list[InstanceKey]:
    addresses = values_in_use(settings, "ProxySQLAdminAddress")
    return _parse_addresses(",".join(addresses), settings.ProxySQLAdminPort)


def configured_proxies(settings: Settings) -> list[InstanceKey]:
    return _parse_addresses(settings.ProxySQLAdminAddress, settings.ProxySQLAdminPort)


def configured_hostgroups(settings: Settings) -> tuple[Hostgroups, ...]:
    if settings.ProxySQLHostgroups:
        pairs = (pair.partition("/") for pair in settings.ProxySQLHostgroups)
        return tuple(Hostgroups(int(writer), int(reader) if reader else None) for writer, _, reader in pairs)
    writer, reader = settings.ProxySQLWriterHostgroup, settings.ProxySQLReaderHostgroup
    return (Hostgroups(writer, None if reader in (0, writer) else reader),) if writer else ()


def _parse_addresses(addresses: str, port: int) -> list[InstanceKey]:
    return sorted({InstanceKey.parse(address, port) for address in addresses.replace(",", " ").split()})
