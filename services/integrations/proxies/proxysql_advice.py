"""Warns about ProxySQL settings that cause client errors during a takeover."""

from __future__ import annotations

from collections.abc import Collection

from services.host.host_addresses import HostAddresses
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey

_MULTIPLEX_DELAY = "mysql-auto_increment_delay_multiplex"


async def configuration_warnings(
    admin: ProxySQLAdmin, named: Collection[InstanceKey], addresses: HostAddresses
) -> list[str]:
    """Return a proxy's warnings, or raise ProxySQLError. ``named`` lists all configured proxies."""
    warnings = []
    if (statements := await admin.variable(_MULTIPLEX_DELAY)) not in ("", "0"):
        warnings.append(
            f"has {_MULTIPLEX_DELAY} = {statements}, so clients that insert into AUTO_INCREMENT tables are "
            "not held during a takeover and get errors: set it to 0, unless they run SELECT LAST_INSERT_ID() "
            "outside a transaction"
        )
    if unnamed := await _unconfigured_members(await admin.cluster_members(), named, addresses):
        warnings.append(
            f"is in a ProxySQL Cluster with {', '.join(map(str, unnamed))}, whose clients are not held and "
            "reach a new master several seconds late: list all members in ProxySQLAdminAddress"
        )
    return warnings


async def _unconfigured_members(
    members: Collection[InstanceKey], named: Collection[InstanceKey], addresses: HostAddresses
) -> list[InstanceKey]:
    if not members:
        return []
    await addresses.look_up(*{key.hostname for key in (*members, *named)})

    def endpoints(key: InstanceKey) -> set[tuple[str, int]]:
        return {(host, key.port) for host in (key.hostname, *addresses.known(key.hostname))}

    ours, theirs = ({endpoint for key in keys for endpoint in endpoints(key)} for keys in (named, members))
    unnamed = sorted(key for key in members if endpoints(key).isdisjoint(ours))
    # A proxy that is configured by its loopback address appears under another name in the member list.
    local = sum(is_loopback(key.hostname) and endpoints(key).isdisjoint(theirs) for key in named)
    return unnamed if len(unnamed) > local else []
