"""Refuses the clusters that ``orchestray setup`` does not cover, and steps that would break a replica.

The functions raise SetupError.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Protocol

from services.model.instance import Instance, ThreadState
from services.model.receiver_restarts import is_user_unstored, unstored_login_advice
from services.model.versions import Version
from services.planning.setup.model import Action, Need, SetupError, SetupStep
from services.planning.setup.statements import STARTS, Sql, inverses

BY_HAND = "`orchestray check` says what can be done by hand"
WAIT_SECONDS = 600.0
"""How long setup waits for a replica."""


class ReplicaFacts(Protocol):
    """Each fact is read only if the plan depends on it, because a failed login can lock an account."""

    def has_privilege_checks_user(self, replica: Instance) -> bool: ...

    def needs_cached_password(self, replica: Instance) -> bool: ...

    def is_password_refused(self, replica: Instance) -> bool: ...

    def source_logs(self, replica: Instance) -> set[str]: ...


def refuse_uncovered(master: Instance, servers: Sequence[Instance], *, is_set_up: bool = False) -> None:
    """A pair that ``is_set_up`` and has lost a server needs setup most, to replace that."""
    if master.in_group:
        raise SetupError(f"{master.key} is in a replication group, which elects its own primary: {BY_HAND}")
    if len(servers) == 1 and not is_set_up:
        raise SetupError(
            f"{master.key} has no replica that can be read, so nothing could replace it: name its "
            "replicas on the command line, or add one (docs/start/servers.md)"
        )
    if master.read_only and not master.is_co_master:
        raise SetupError(
            f"{master.key} is read-only, so it may not be the real master: if it is, make it writable first"
        )


def refuse_gtids_for_strangers(steps: Sequence[SetupStep], unseen_ids: Sequence[int]) -> None:
    if unseen_ids and any(step.need is Need.ALL_REPLICAS for step in steps):
        raise SetupError(
            f"the switch to GTIDs could stop the reader with the server_id {unseen_ids[0]}, which setup "
            f"cannot change: {BY_HAND}"
        )


def refuse_harm(
    steps: Sequence[SetupStep], master: Instance, servers: Sequence[Instance], facts: ReplicaFacts
) -> None:
    """``steps`` are those that this run would carry out."""
    keys = {server.key for server in servers}
    replicas = (server for server in servers if server.master_key in keys)
    if causes := [f"{one.key} {why}" for one in replicas for why in _obstacles(one, master, steps, facts)]:
        raise SetupError("\n".join(causes))


def _obstacles(
    replica: Instance, master: Instance, steps: Sequence[SetupStep], facts: ReplicaFacts
) -> Iterator[str]:
    own = [step for step in steps if replica.key in step.servers]
    statements = [statement for step in own for statement in step.statements]
    if replica.applier_state is not ThreadState.RUNNING:
        yield "does not apply transactions, which someone may have intended: start its replication first"
    if replica.sql_delay_seconds >= WAIT_SECONDS and any(
        step.action is Action.AWAIT_REPLICATION for step in own
    ):
        yield "is delayed for longer than setup waits: remove the delay until setup is done"
    if any(kind in (Sql.CREATE_USER, Sql.GRANT) for step in steps for kind, _ in step.statements):
        if _is_mysql_since(replica, 8) != _is_mysql_since(master, 8):
            yield "has other privileges than the master's version: complete the upgrade first"
        if _is_mysql_since(replica, 8, 0, 18) and facts.has_privilege_checks_user(replica):
            yield (
                "has a PRIVILEGE_CHECKS_USER, and could stop at the new accounts: follow the plan of "
                "`orchestray check` by hand"
            )
    if any(kind in STARTS for kind, _ in inverses(statements)):
        yield from _login_obstacles(replica, facts)
    is_changed = any(kind is Sql.CHANGE_SOURCE for kind, _ in statements)
    if is_changed and replica.exec_coordinates.log_file not in {"", *facts.source_logs(replica)}:
        yield "has not applied a relay log that its source has purged: let it catch up first"


def _login_obstacles(replica: Instance, facts: ReplicaFacts) -> Iterator[str]:
    """The IO thread logs in again, perhaps for the first time in months."""
    if is_user_unstored(replica):
        yield f"would forget its replication login: {unstored_login_advice(replica).fix}"
    elif not replica.is_mariadb:
        if not replica.allow_tls and facts.needs_cached_password(replica):
            yield (
                "can log in only while its source has the password cached: stop its IO thread, set "
                "GET_SOURCE_PUBLIC_KEY = 1 or SOURCE_SSL = 1 in its channel, and start the thread"
            )
        if facts.is_password_refused(replica):
            yield f"has a password that {replica.master_key} refuses: {unstored_login_advice(replica).fix}"


def _is_mysql_since(server: Instance, *version: int) -> bool:
    return not server.is_mariadb and Version.parse(server.version).numbers >= version
