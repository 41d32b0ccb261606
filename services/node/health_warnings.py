"""``Warnings`` of ``/api/health``: problems for an operator to solve while the node works.

Topology runs all checks whenever it sends news to the gateways. To add one, write it in the folder of its
subject and add it to ``CHECKS``. A check yields a text for each problem, with the solution in it. It uses
only what is in memory: no query, no request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from services.config import Settings
from services.model.addresses import is_loopback
from services.model.instance import CheckOutcome
from services.model.watched_backend import backend_warning
from services.monitoring.cluster_aliases import contested_aliases
from services.monitoring.inventory import Inventory
from services.node.certificates import expiring_certificates
from services.node.unpolled import unpolled_servers

__all__ = ["CHECKS", "Check", "warnings_of"]

Check = Callable[[Inventory, Settings, float], Iterable[str]]
"""Its arguments: the inventory, the current settings, and the time on the inventory's clock
(``time.monotonic``)."""
_NAMED_MAX = 3


def _any_proxy_believed(_inventory: Inventory, settings: Settings, _now: float) -> Iterable[str]:
    """No warning of the configuration: with ``--strict-config`` that would keep a node from starting."""
    is_open = not settings.AuthProxies and not is_loopback(settings.listen_endpoint[0])
    if settings.AuthenticationMethod == "proxy" and is_open:
        yield (
            "AuthProxies: is empty, so any client can claim any user in "
            f"{settings.AuthUserHeader}; give the addresses of your proxies"
        )


def _observing(_inventory: Inventory, settings: Settings, _now: float) -> Iterable[str]:
    if settings.ObserveOnly:
        yield "ObserveOnly: is set, so this node recovers nothing"


def _certificates(_inventory: Inventory, settings: Settings, _now: float) -> Iterable[str]:
    return expiring_certificates(settings)


def _watched_backend(inventory: Inventory, _settings: Settings, _now: float) -> Iterable[str]:
    servers = (inventory.instances[key] for key in inventory.registered if key in inventory.instances)
    return ("; ".join(backend_warning(one)) for one in servers if one.holds_backend)


def refused_logins(inventory: Inventory, settings: Settings, _now: float) -> Iterator[str]:
    """One warning for all servers, as a changed password is refused by many at once."""
    known = inventory.instances.values()
    refusing = sorted(one.key for one in known if one.last_check_outcome is CheckOutcome.DENIED)
    if not refusing:
        return
    answering = [one for one in known if one.last_check_outcome.is_answer]
    names = ", ".join(map(str, refusing[:_NAMED_MAX])) + (", …" if len(refusing) > _NAMED_MAX else "")
    share = "all" if len(refusing) == len(answering) else f"{len(refusing)} of the {len(answering)}"
    yield (
        f"{share} reachable servers refuse the login as {settings.MySQLTopologyUser!r} ({names}), so they "
        "are neither monitored nor recovered: check MySQLTopologyUser and MySQLTopologyPassword and reload; "
        "a changed environment variable needs a restart, or EnvironmentFile"
    )


CHECKS: tuple[Check, ...] = (
    _observing,
    unpolled_servers,
    refused_logins,
    contested_aliases,
    _any_proxy_believed,
    _certificates,
    _watched_backend,
)


def warnings_of(inventory: Inventory, settings: Settings, now: float) -> tuple[str, ...]:
    return tuple(dict.fromkeys(text for check in CHECKS for text in check(inventory, settings, now)))
