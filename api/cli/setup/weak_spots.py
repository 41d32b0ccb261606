"""Finds what is open in an existing installation. It is closed only on request, as others rely on it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from api.cli.setup.administrator import Administrator
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.node_keys import is_api_local
from api.cli.setup.options import Options
from services.config import Settings, settings_for
from services.planning.credentials import CREDENTIALS_QUERY, CREDENTIALS_TABLE
from services.planning.setup.model import Action, SetupError, SetupStep
from services.planning.setup.proxy_account import CHECK_USER
from services.planning.setup.statements import Sql, Statement

_HAS_TABLE = (
    "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'meta' AND TABLE_NAME = 'replication'"
)
_CHECK_HOSTS = (
    f"SELECT Host AS host FROM mysql.user WHERE User = '{CHECK_USER}' AND authentication_string = ''"  # noqa: S608
)
PROXIES_FOLLOW = "every proxy then needs the new configuration from `orchestray template haproxy --cluster`"
_UNNAMED_PROXIES = (
    "every proxy that is left without an account first needs the new configuration from `orchestray template "
    "haproxy --cluster`, or its checks fail to log in"
)
_ROTATE = (
    "binary logs and backups still have that password, so change it too, and give setup the new one with "
    "--replication-password-file"
)


class Offer(NamedTuple):
    flag: str
    text: str


def refuse_early_drop(running: Settings | None, found: FoundCluster, alias: str, options: Options) -> None:
    """Without the password, the running node could not rejoin a master that it has replaced."""
    if running and options.drop_password_table:
        settings = settings_for(running, found.cluster.name, alias)
        if settings.ReplicationCredentialsQuery == CREDENTIALS_QUERY and not settings.ReplicationUser:
            raise SetupError(
                f"the running node still needs {CREDENTIALS_TABLE}: run setup without --drop-password-table, "
                "reload every node, and then add that flag"
            )


class WeakSpots:
    def __init__(
        self, found: FoundCluster, admin: Administrator, settings: Settings, options: Options
    ) -> None:
        """``settings`` are those of the cluster."""
        self._master, self._settings, self._options = found.master.key, settings, options
        is_queried = settings.ReplicationCredentialsQuery == CREDENTIALS_QUERY
        self._has_table = is_queried and bool(admin.read(self._master, _HAS_TABLE))
        hosts = {row["host"] for row in admin.read(self._master, _CHECK_HOSTS)}
        self._has_account = "%" in hosts
        self.has_proxy_accounts = bool(settings.HAProxyAgentAllowedNetworks and hosts - {"%"})

    def steps(self) -> Iterator[SetupStep]:
        if self._has_table and self._options.drop_password_table:
            text, cost = (
                "drop the table with the replication password",
                "every node needs ReplicationPassword",
            )
            yield self._drop(text, Sql.DROP("TABLE", CREDENTIALS_TABLE), f"{cost}; {_ROTATE}")
        if self._has_account and self._options.drop_open_account:
            text = "drop the account with which any host can log in"
            yield self._drop(text, Sql.DROP("USER", f"'{CHECK_USER}'@'%'"), _UNNAMED_PROXIES)

    def _drop(self, text: str, statement: Statement, cost: str) -> SetupStep:
        return SetupStep(Action.SQL, text, (self._master,), (statement,), cost=cost)

    def offers(self) -> Iterator[Offer]:
        if self._has_table:
            yield Offer(
                "--drop-password-table",
                f"once every node has read ReplicationPassword, drop {CREDENTIALS_TABLE}, in which any "
                f"account with global SELECT can read the replication password; {_ROTATE}",
            )
        if self._has_account:
            yield Offer(
                "--drop-open-account",
                f"drop {CHECK_USER}@%, with which any host can log in; name each proxy's address with "
                f"--proxy, also this host's; {_UNNAMED_PROXIES}",
            )
        if not (self._settings.UseSSL or is_api_local(self._settings)):
            yield Offer(
                "--tls",
                f"encrypt the API, whose password crosses the network; {PROXIES_FOLLOW}, or it stops "
                "following failovers",
            )
