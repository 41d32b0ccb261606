"""Settings of a ProxySQL with which its clients see errors in a takeover."""

from __future__ import annotations

from collections.abc import Collection

from services.integrations.proxies.proxysql_admin import ProxySQLAdmin
from services.integrations.publish.host_addresses import HostAddresses
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey

__all__ = ["advice_for"]

_STICKY = "mysql-auto_increment_delay_multiplex"


async def advice_for(
    admin: ProxySQLAdmin, named: Collection[InstanceKey], addresses: HostAddresses
) -> list[str]:
    """``named`` are all proxies of the configuration. Raises ProxySQLError."""
    found = []
    if (statements := await admin.variable(_STICKY)) not in ("", "0"):
        found.append(
            f"has {_STICKY} = {statements}, so clients that insert into AUTO_INCREMENT tables are not held "
            "in a takeover and get errors: set it to 0, unless they run SELECT LAST_INSERT_ID() outside a "
            "transaction"
        )
    if unnamed := await _unnamed(await admin.cluster_members(), named, addresses):
        found.append(
            f"is in a ProxySQL Cluster with {', '.join(map(str, unnamed))}, whose clients are not held and "
            "follow a new master seconds late: name all members in ProxySQLAdminAddress"
        )
    return found


async def _unnamed(
    members: Collection[InstanceKey], named: Collection[InstanceKey], addresses: HostAddresses
) -> list[InstanceKey]:
    if not members:
        return []
    await addresses.look_up(*{key.hostname for key in (*members, *named)})

    def endpoints(key: InstanceKey) -> set[tuple[str, int]]:
        return {(host, key.port) for host in (key.hostname, *addresses.known(key.hostname))}

    ours, theirs = ({one for key in keys for one in endpoints(key)} for keys in (named, members))
    unnamed = sorted(key for key in members if endpoints(key).isdisjoint(ours))
    # A proxy that is named by a loopback address has another name among the members.
    local = sum(is_loopback(key.hostname) and endpoints(key).isdisjoint(theirs) for key in named)
    return unnamed if len(unnamed) > local else []
