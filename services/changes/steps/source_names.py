"""Translates between a server's instance key and the host names that replicas use for it.

A replica may know its source by another name, so the reported source is translated before comparison. If a
name is registered for a host (``register-hostname-unresolve``), replicas are configured with that name,
provided that it resolves to the same server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.model.advice import Command
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import ReplicaStatus
from services.mysql.literals import quoted_host
from services.mysql.protocol.server_identity import is_same_server
from services.planning.plan import Step


def alias_map(instances: Iterable[Instance]) -> dict[InstanceKey, InstanceKey]:
    """Map each alternative name of the instances to its instance key, for ``ChangeState.names``."""
    return {name: instance.key for instance in instances for name in instance.also_known_as}


def with_known_source_name(read: Instance, env: Environment) -> Instance:
    """Return the replica's state, with its source renamed to the known instance key."""
    known = env.state.names.get(read.master_key)
    return read if known is None else replace(read, master_key=known)


def source_of(channel: ReplicaStatus, env: Environment) -> InstanceKey:
    return env.state.names.get(channel.source, channel.source)


async def source_endpoint(step: Step, env: Environment) -> InstanceKey:
    """Return the source address to configure. Raise StepFailedError if its host name is invalid.

    Raise OtherServerError if the planned source is no longer at its address.
    """
    await env.sessions.check_server(step.source)
    host = await _source_host(step, env)
    try:
        quoted_host(host)
    except ValueError as error:
        raise StepFailedError(step, str(error)) from None
    return InstanceKey(host, step.source.port)


async def _source_host(step: Step, env: Environment) -> str:
    """Return the source's registered name if it resolves to that server, or else the key's host name."""
    if not step.source_name or step.source_name == step.source.hostname:
        return step.source.hostname
    named = InstanceKey(step.source_name, step.source.port)
    pair = named, step.source
    if pair not in env.state.same:  # all replicas need the same comparison
        comparing = is_same_server(named, step.source, env.login, timeout=env.timing.statement)
        env.state.same[pair] = asyncio.ensure_future(comparing)
    is_same = await asyncio.shield(env.state.same[pair])
    if is_same:
        return step.source_name
    why = "resolves to another server" if is_same is False else "is unreachable"
    await env.journal.note(
        f"{step.instance} is pointed to {step.source.hostname}, because the registered name {named} {why}; "
        f"remove it with {Command('deregister-hostname-unresolve', step.source)}"
    )
    return step.source.hostname
