"""One-off server checks that Topology runs itself, because a request is waiting for the result."""

from __future__ import annotations

import asyncio
import time

from services.config import Settings
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance, Observation
from services.model.keys import InstanceKey
from services.model.request_errors import RefusedError
from services.mysql.binlogs.binlog_gtids import LocateError, locate_in_binary_logs
from services.mysql.errors import MySQLError
from services.mysql.polling.classification import Classifier
from services.mysql.polling.poll import PartialPollError, PolledServer
from services.mysql.protocol.server_identity import ReportedNameVerifier
from services.policies.logins import polling_login
from services.policies.polling import watch_policy


async def check_once(key: InstanceKey, settings: Settings) -> Observation:
    """Poll a server once on a new connection. Server errors are returned in the observation."""
    began = time.monotonic()
    bound = float(settings.MySQLConnectTimeoutSeconds)
    outcome, error, partial = CheckOutcome.UNKNOWN, "", False
    instance: Instance | None = None
    own_key: InstanceKey | None = None
    detected: frozenset[str] = frozenset()
    policy = watch_policy(settings)
    try:
        server = await PolledServer.connect(
            key, polling_login(settings), timeout=bound, policy=policy.discovery
        )
        try:
            instance = await server.poll(timeout=float(settings.MySQLDiscoveryReadTimeoutSeconds))
            outcome = CheckOutcome.OK
        finally:
            server.connection.abort()
        own_key, queries = await asyncio.gather(
            ReportedNameVerifier(key, polling_login(settings), policy.names, timeout=bound).of(instance),
            _run_detection_queries(key, settings, bound),
        )
        instance, detected = queries.applied(instance), queries.detected_fields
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
        detected_fields=detected,
    )


async def _run_detection_queries(key: InstanceKey, settings: Settings, timeout: float) -> Classifier:
    """Run the configured detection queries once, so that the reply to ``discover`` includes their results."""
    queries = watch_policy(settings).queries
    classifier = Classifier(
        key, polling_login(settings), queries, pause=timeout, timeout=timeout, on_change=lambda: None
    )
    if queries:
        await classifier.query_once()
    return classifier


async def locate_errant(instance: Instance, errant: str, settings: Settings) -> tuple[str, ...]:
    """Return the binary logs that contain a server's errant transactions. Raises RefusedError."""
    try:
        return await locate_in_binary_logs(
            instance.key,
            polling_login(settings),
            parse_gtids(errant, mariadb=instance.is_mariadb),
            connect_seconds=float(settings.MySQLConnectTimeoutSeconds),
        )
    except LocateError as error:
        raise RefusedError(str(error), None) from None
