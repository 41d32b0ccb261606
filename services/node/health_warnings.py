"""Produces the ``Warnings`` of ``/api/health``: problems that need an operator but do not stop the node.

The Topology actor runs all checks whenever it updates the gateways. To add a check, write it in the
package that it concerns and list it in ``CHECKS``. A check yields one message per problem, including the fix.
It must use only data in memory, and make no queries or requests.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from services.config import Settings
from services.inspection.certificates import expiring_certificates
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.watched_backend import backend_warning
from services.monitoring.cluster_aliases import alias_warnings
from services.monitoring.inventory import Inventory
from services.monitoring.poll_pace import NOTICEABLE_SLOWDOWN
from services.mysql.errors import CERTIFICATE_REFUSED
from services.node.feature_grants import missing_feature_grants
from services.node.security_review import access_weaknesses
from services.policies.polling import watch_policy

Check = Callable[[Inventory, Settings, float], Iterable[str]]
"""A health check. It takes the inventory, the current settings, and the current ``time.monotonic`` value."""
_NAMED_MAX = 3


def unpolled_keys(inventory: Inventory, settings: Settings, now: float) -> tuple[InstanceKey, ...]:
    return inventory.polls.overdue(now, watch_policy(settings).longest_interval, inventory.pace.slowdown(now))


def unpolled_servers(inventory: Inventory, settings: Settings, now: float) -> Iterable[str]:
    """Yield one health warning that names the first few servers whose polls are overdue."""
    missed = unpolled_keys(inventory, settings, now)
    if missed:
        names = name_list(missed)
        yield (
            f"these servers were not polled for {inventory.policy.missed_seconds:g} s, so a failure would "
            f"go unnoticed: {names} (this clears when their probes report; if not, check this host's load)"
        )


def slow_polls(inventory: Inventory, settings: Settings, now: float) -> Iterable[str]:
    slowdown = inventory.pace.slowdown(now)
    if slowdown >= NOTICEABLE_SLOWDOWN:
        yield (
            f"the node lacks CPU time, so routine polls are about {round(slowdown)} times slower than "
            f"InstancePollSeconds ({settings.InstancePollSeconds}); masters are still checked at every "
            "heartbeat: give the node more CPU, or add a Ray worker"
        )


def access_warnings(inventory: Inventory, settings: Settings, _now: float) -> Iterator[str]:
    found = access_weaknesses(settings, inventory.instances.values())
    return (weakness.warning for weakness in found if weakness.warning)


def _warn_observe_only(_inventory: Inventory, settings: Settings, _now: float) -> Iterable[str]:
    if settings.ObserveOnly:
        yield "ObserveOnly: is set, so this node performs no recoveries"


def _warn_expiring_certificates(_inventory: Inventory, settings: Settings, _now: float) -> Iterable[str]:
    return expiring_certificates(settings)


def _warn_monitored_backend(inventory: Inventory, _settings: Settings, _now: float) -> Iterable[str]:
    servers = (inventory.instances[key] for key in inventory.registered if key in inventory.instances)
    return ("; ".join(backend_warning(server)) for server in servers if server.holds_backend)


def refused_logins(inventory: Inventory, settings: Settings, _now: float) -> Iterator[str]:
    """Yield one warning for all servers that deny the login, since a password change affects many at once."""
    refusing = sorted(
        server.key for server in inventory.failing if server.last_check_outcome is CheckOutcome.DENIED
    )
    if not refusing:
        return
    replying = (server for server in inventory.instances.values() if server.last_check_outcome.has_replied)
    reachable = [server for server in replying if not server.is_outside_networks]
    names = ", ".join(map(str, refusing[:_NAMED_MAX])) + (", …" if len(refusing) > _NAMED_MAX else "")
    share = "all" if len(refusing) == len(reachable) else f"{len(refusing)} of the {len(reachable)}"
    yield (
        f"{share} reachable servers refuse the login as {settings.MySQLTopologyUser!r} ({names}), so they "
        "are neither monitored nor recovered: check MySQLTopologyUser and MySQLTopologyPassword and reload; "
        "a changed environment variable needs a restart, or EnvironmentFile"
    )


def refused_certificates(inventory: Inventory, _settings: Settings, _now: float) -> Iterator[str]:
    """Yield one warning for all such servers. They are up, and may be writable."""
    known = inventory.failing
    if refused := sorted(server.key for server in known if CERTIFICATE_REFUSED in server.last_check_error):
        yield (
            f"the TLS certificate of {name_list(refused)} is refused, so these servers are up but can be "
            "neither monitored nor fenced: renew the certificate, or correct MySQLTopologySSLCAFile"
        )


CHECKS: tuple[Check, ...] = (
    _warn_observe_only,
    unpolled_servers,
    slow_polls,
    refused_logins,
    refused_certificates,
    missing_feature_grants,
    alias_warnings,
    access_warnings,
    _warn_expiring_certificates,
    _warn_monitored_backend,
)


def collect_warnings(inventory: Inventory, settings: Settings, now: float) -> tuple[str, ...]:
    return tuple(dict.fromkeys(text for check in CHECKS for text in check(inventory, settings, now)))
