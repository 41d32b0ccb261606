"""Plans the revokes that make read_only bind the applications' accounts on MariaDB before 12.0.1.

Each server is changed separately and without logging. Their accounts may differ, and a REVOKE for one that a
replica lacks would stop its replication.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from api.cli.setup.administrator import Administrator
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.options import NO_ADMINISTRATORS, Options
from api.cli.setup.terminal import SetupError, confirm, say
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.mysql.clients.exempt_accounts import ExemptAccount
from services.planning.setup import costs
from services.planning.setup.model import Action, SetupStep

_RISK = "can write despite read_only, also on a replica or a replaced master, where those writes are lost"


class Revokes:
    """Reads the exempt accounts of all servers. The methods raise SetupError."""

    def __init__(self, found: FoundCluster, admin: Administrator, node_user: str, options: Options) -> None:
        self._options, self._node_user = options, node_user
        self._accounts = {server.key: admin.exempt_accounts(server) for server in found.servers}
        self._all = [account for accounts in self._accounts.values() for account in accounts]
        self._in_question = sorted({_name(one) for one in self._all if not self._is_expected(one)})

    def _is_expected(self, account: ExemptAccount) -> bool:
        """The survey has used the administrator's login, so it expects that one instead of the node's."""
        return account.is_expected or account.user == self._node_user

    def ask(self, *, may_ask: bool) -> Iterator[str]:
        """Settle which accounts are administrators, or yield the flag that would."""
        if not self._in_question or self._options.administrators is not None:
            return
        names = ", ".join(self._in_question)
        if not may_ask:
            yield (
                f"--administrators USER[@HOST],…|{NO_ADMINISTRATORS}, to say which of these accounts may go "
                f"on writing despite read_only: {names}"
            )
            return
        say(f"{names} {_RISK}.", "setup revokes that privilege, except from administrators.")
        self._options.administrators = [
            name for name in self._in_question if confirm(f"Is {name} an administrator, and no application?")
        ]

    def steps(self) -> list[SetupStep]:
        """Without an answer, no account counts as an administrator, so that the plan shows every revoke."""
        named = self._options.administrators or ()
        unknown = [name for name in named if not any(_is_named(account, [name]) for account in self._all)]
        steps = [step for key in self._accounts for step in self._steps_on(key, named)]
        if unknown and steps:  # a misspelt administrator would lose the privilege
            raise SetupError(
                f"--administrators names {name_list(unknown)}, but these are the accounts that can write "
                f"despite read_only: {', '.join(self._in_question)}"
            )
        return steps

    def _steps_on(self, key: InstanceKey, named: Collection[str]) -> Iterator[SetupStep]:
        accounts = self._accounts[key]
        kept = [account for account in accounts if self._is_expected(account) or _is_named(account, named)]
        others = [account for account in accounts if account not in kept]
        revokes = tuple(dict.fromkeys(revoke for account in others for revoke in account.revokes))
        if self._options.administrators is not None:
            _refuse_shared_roles(key, kept, revokes)
        if revokes:
            text = f"make read_only bind {name_list([str(account) for account in others])}"
            lines = ("SET SESSION sql_log_bin = 0", *revokes)
            yield SetupStep(Action.SQL, text, (key,), lines, cost=costs.REVOKE)


def _refuse_shared_roles(key: InstanceKey, kept: Sequence[ExemptAccount], revokes: Sequence[str]) -> None:
    for account in kept:
        if set(account.revokes) <= set(revokes):
            grant = account.revokes[0].removeprefix("REVOKE ").partition(" FROM ")[0]
            raise SetupError(
                f"on {key}, `{account.revokes[0]}` would also take the privilege from {account}: first run "
                f"`GRANT {grant} TO {account}`, or take that role from the other accounts"
            )


def _name(account: ExemptAccount) -> str:
    return f"{account.user}@{account.host}"


def _is_named(account: ExemptAccount, names: Collection[str]) -> bool:
    return any(name in (account.user, _name(account), str(account)) for name in names)
