"""Adapts the TLS options of a copied channel to the server that gets it."""

from __future__ import annotations

from collections.abc import Mapping

from services.changes.environment import Environment
from services.changes.steps.channel_settings import change_channel, read_channel
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.errors import TLS_FAILED
from services.mysql.literals import quoted_text
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_TRUST = ("SSL_CA", "SSL_CAPATH", "SSL_CRL", "SSL_CRLPATH")
_UNSET = {
    **dict.fromkeys((*_TRUST, "SSL_CERT", "SSL_KEY", "SSL_CIPHER", "TLS_VERSION"), "''"),
    "TLS_CIPHERSUITES": "NULL",
}


def cleared_leftovers(copied: Mapping[str, str], earlier: Mapping[str, str]) -> dict[str, str]:
    """Return the options that unset the TLS options of an earlier channel, unless nothing was copied."""
    return {name: unset for name, unset in _UNSET.items() if copied and name in earlier}


async def retry_with_own_paths(
    step: Step, env: Environment, session: FencedSession, channel: ReplicaStatus
) -> bool:
    """Restart a new channel whose copied paths have failed, with the server's own. Return whether it did."""
    template = env.state.channels.get(step.instance)
    is_new = step.kind in (StepKind.FOLLOW, StepKind.REJOIN)
    if channel.io_errno != TLS_FAILED or not is_new or template is None or template.account is None:
        return False
    fact = f"the channel of {session.key} trusts that server's own ssl_ca, because the copied paths failed"
    if fact in env.state.side_effects:  # once only: older MariaDB does not show what was set
        return False
    (own,) = await session.read("SELECT " + ", ".join(f"@@global.{name} AS {name}" for name in _TRUST))
    paths = {name: quoted_text(own[name] or "") for name in _TRUST} | {"SSL_CERT": "''", "SSL_KEY": "''"}
    paths |= {name: path for name, path in template.account.options.items() if name in paths}
    now = (await read_channel(session)).connection_options
    if all(now.get(name, "''") == path for name, path in paths.items()):
        return False
    if now.keys() & {"SSL_CA", "SSL_CAPATH"} and paths["SSL_CA"] == paths["SSL_CAPATH"] == "''":
        return False  # it would no longer verify its source
    await session.act(session.dialect.stop_replica, step=str(step.number), timeout=env.timing.stop)
    await change_channel(step, session, paths, then=[session.dialect.start_replica])
    env.state.side_effects.append(fact)
    await env.journal.note(f"{fact}: {channel.io_error}")
    return True
