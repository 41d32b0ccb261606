"""Decides whether orchestray may restart a replica's IO thread unasked.

MySQL keeps a login that was given to START REPLICA only until the IO thread stops. Other causes, such as a
changed password, show only in a restart that fails, which then holds back the others' optional restarts.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.model.advice import Advice
from services.model.instance import Instance
from services.model.versions import Version


def is_user_unstored(replica: Instance) -> bool:
    """Return whether the channel stores no user, or another one than its IO thread uses."""
    stored = replica.stored_user
    return replica.is_replica and stored is not None and (not stored or stored != replica.replication_user)


def lacks_stored_login(replica: Instance, master: Instance | None) -> bool:
    """Return whether a restart may forget the login. An empty password counts only once it has worked."""
    if is_user_unstored(replica):
        return True
    if not replica.is_replica or replica.stored_user is None or replica.has_stored_password:
        return False
    test = master.login_test if master is not None else None
    is_proved = test is not None and replica.stored_user in test.passwordless
    return not is_proved and not replica.replication_tls.certificate


def failed_reconnects(master: Instance, servers: Iterable[Instance]) -> list[Instance]:
    """Return the cluster's replicas that have not replicated since orchestray restarted their IO threads."""
    return [
        server
        for server in servers
        if server.has_failed_reconnect
        and server.is_replica
        and server.cluster_name == master.cluster_name
        and not server.is_retired
    ]


def may_restart_receiver(
    replica: Instance, master: Instance, servers: Iterable[Instance], *, restores_commits: bool
) -> bool:
    if lacks_stored_login(replica, master):
        return False
    return restores_commits or replica.has_failed_reconnect or not failed_reconnects(master, servers)


def unstored_login_advice(replica: Instance) -> Advice:
    is_modern = Version.parse(replica.version).numbers >= (8, 0, 23)
    word, source, option = (
        ("REPLICA", "REPLICATION SOURCE", "SOURCE") if is_modern else ("SLAVE", "MASTER", "MASTER")
    )
    channel = f" FOR CHANNEL '{replica.channel_name}'" if replica.needs_channel_name else ""
    login = f"{option}_USER = '{replica.replication_user or 'USER'}', {option}_PASSWORD = 'PASSWORD'"
    fix = (
        f"store the login on {replica.key}: STOP {word} IO_THREAD{channel}; CHANGE {source} TO "
        f"{login}{channel}; START {word} IO_THREAD{channel}"
    )
    if is_user_unstored(replica):
        return Advice(f"the replication login of {replica.key} is not stored", fix)
    return Advice(
        f"the replication password of {replica.key} is not stored",
        f"{fix}; an account without a password is accepted once a node has tested its login",
    )
