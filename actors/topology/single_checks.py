"""Checks of a server that Topology makes itself, once, because a request waits for the result."""

from __future__ import annotations

import asyncio
import time

from services.config import Settings
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.request_errors import RefusedError
from services.mysql.binlog_gtids import LocateError, locate_in_binary_logs
from services.mysql.classification import Classifier
from services.mysql.errors import MySQLError
from services.mysql.poll import PartialPollError, PolledServer
from services.mysql.server_identity import OwnName
from services.policies.polling import login, watch_policy

__all__ = ["check_once", "locate_errant"]


async def check_once(key: InstanceKey, settings: Settings) -> Observation:
    """One poll on a connection of its own. Errors of the server are in the result."""
    began = time.monotonic()
    bound = float(settings.MySQLConnectTimeoutSeconds)
    outcome, error, partial = CheckOutcome.UNKNOWN, "", False
    instance: Instance | None = None
    own_key: InstanceKey | None = None
    told: frozenset[str] = frozenset()
    policy = watch_policy(settings)
    try:
        server = await PolledServer.connect(key, login(settings), timeout=bound, policy=policy.discovery)
        try:
            instance = await server.poll(timeout=float(settings.MySQLDiscoveryReadTimeoutSeconds))
            outcome = CheckOutcome.OK
        finally:
            server.connection.abort()
        own_key, queries = await asyncio.gather(
            OwnName(key, login(settings), policy.names, timeout=bound).of(instance),
            _queries_of(key, settings, bound),
        )
        instance, told = queries.applied(instance), queries.detected_fields
        error = "; ".join(filter(None, (server.complaint, queries.complaint)))
    except MySQLError as failure:
        outcome, error = getattr(failure, "outcome", CheckOutcome.FAILED), failure.reason
    except PartialPollError as failure:
        outcome, error, partial = CheckOutcome.FAILED, str(failure), failure.basics_read
    elapsed = time.monotonic() - began
    return Observation(
        key=key,
        outcome=outcome,
        error=error,
        partial_success=partial or instance is not None,
        age_seconds=elapsed,
        latency_seconds=elapsed,
        instance=instance,
        own_key=own_key,
        detected_fields=told,
    )


async def _queries_of(key: InstanceKey, settings: Settings, timeout: float) -> Classifier:
    """The queries of the configuration, run once: the reply to ``discover`` shows their results."""
    queries = watch_policy(settings).queries
    classifier = Classifier(
        key, login(settings), queries, pause=timeout, timeout=timeout, on_change=lambda: None
    )
    if queries:
        await classifier.query_once()
    return classifier


async def locate_errant(instance: Instance, errant: str, settings: Settings) -> tuple[str, ...]:
    """Names of the binary logs in which its errant transactions are. Raises RefusedError."""
    try:
        return await locate_in_binary_logs(
            instance.key,
            login(settings),
            parse_gtids(errant, mariadb=instance.is_mariadb),
            connect_seconds=float(settings.MySQLConnectTimeoutSeconds),
        )
    except LocateError as error:
        raise RefusedError(str(error), None) from None
