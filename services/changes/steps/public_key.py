"""Lets a MySQL replica without TLS log in to a source that has not cached its password.

With ``caching_sha2_password``, such a login needs the source's RSA public key. A channel that has none works
only while the password is cached, which it rarely is on a new source. A requested key is not authenticated,
so the request is reported.
"""

from __future__ import annotations

from collections.abc import Mapping

from services.changes.environment import Environment
from services.changes.steps.channel_settings import change_channel, read_channel
from services.changes.steps.relay_logs import parse_set
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.session import FencedSession
from services.planning.plan import Step

_AUTHENTICATION_PLUGIN_ERROR = 2061


def public_key_options(session: FencedSession, options: Mapping[str, str]) -> dict[str, str]:
    """Return the option that requests the key, or none if a channel with ``options`` can do without it."""
    is_secure = options.get("SSL") == "1" or "PUBLIC_KEY_PATH" in options
    is_supported = not session.dialect.mariadb and session.dialect.since >= (8,)
    is_needed = is_supported and not is_secure and options.get("GET_PUBLIC_KEY") != "1"
    return {"GET_PUBLIC_KEY": "1"} if is_needed else {}


async def report_key_request(step: Step, env: Environment, session: FencedSession) -> None:
    fact = f"{session.key} now requests the public key of {step.source}"
    env.state.side_effects.append(fact)
    await env.journal.note(
        f"{fact} (GET_{session.dialect.source_option}PUBLIC_KEY = 1), because caching_sha2_password "
        "needs TLS or a key, and its channel had neither; to authenticate the source, configure TLS"
    )


async def retry_with_public_key(
    step: Step, env: Environment, session: FencedSession, channel: ReplicaStatus
) -> bool:
    """Restart an IO thread whose login has failed for want of the key. Return whether that was done."""
    if channel.io_errno != _AUTHENTICATION_PLUGIN_ERROR:
        return False
    known = await read_channel(session)
    options = public_key_options(session, known.connection_options)
    if not options or known.status is None:
        return False
    if not known.status.is_applying and parse_set(session, known.status.retrieved) - known.executed:
        return False  # with both threads stopped, the CHANGE would discard the relay log
    await session.act(session.dialect.stop_receiver, step=str(step.number), timeout=env.timing.stop)
    await change_channel(step, session, options, then=[session.dialect.start_receiver])
    await report_key_request(step, env, session)
    return True
