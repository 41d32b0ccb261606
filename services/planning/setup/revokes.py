"""Plans the revokes that make read_only bind the applications' accounts on MariaDB before 12.0.1.

Each server is changed separately and without logging. Their accounts may differ, and a REVOKE for one that a
replica lacks would stop its replication.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from services.model.exempt_account import ExemptAccount
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.planning.setup import costs
from services.planning.setup.model import Action, SetupError, SetupStep
from services.planning.setup.statements import Sql


class Revokes:
    def __init__(self, accounts: Mapping[InstanceKey, Sequence[ExemptAccount]], node_user: str) -> None:
        self._accounts, self._node_user = accounts, node_user
        self._all = [account for own in accounts.values() for account in own]
        self.in_question = sorted({_name(one) for one in self._all if not self._is_expected(one)})
        """The accounts that a person must declare to be administrators, or not."""

    def _is_expected(self, account: ExemptAccount) -> bool:
        """The survey has used the administrator's login, so it expects that one instead of the node's."""
        return account.is_expected or account.user == self._node_user

    def steps(self, administrators: Collection[str] | None) -> list[SetupStep]:
        """Without an answer, the plan shows every revoke. Raises SetupError."""
        named = administrators or ()
        unknown = [name for name in named if not any(_is_named(account, [name]) for account in self._all)]
        steps = [step for key in self._accounts for step in self._steps_on(key, administrators)]
        if unknown and steps:  # a misspelt administrator would lose the privilege
            raise SetupError(
                f"--administrators names {name_list(unknown)}, but these are the accounts that can write "
                f"despite read_only: {', '.join(self.in_question)}"
            )
        return steps

    def _steps_on(self, key: InstanceKey, named: Collection[str] | None) -> Iterator[SetupStep]:
        accounts = self._accounts[key]
        kept = [
            account for account in accounts if self._is_expected(account) or _is_named(account, named or ())
        ]
        others = [account for account in accounts if account not in kept]
        revokes = tuple(dict.fromkeys(revoke for account in others for revoke in account.revokes))
        if named is not None:
            _refuse_shared_roles(key, kept, revokes)
        if revokes:
            text = f"make read_only bind {name_list([str(account) for account in others])}"
            lines = (
                Sql.SET("SESSION", "sql_log_bin", "0"),
                *(Sql.REVOKE(sql.removeprefix("REVOKE ")) for sql in revokes),
            )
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
