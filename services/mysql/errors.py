"""The exceptions raised by operations on a server.

MySQLError
├── ConnectError      no usable connection; ``outcome`` is the kind of failure
├── LostError         the connection broke or timed out: the statement may have been executed
└── StatementError    the server rejected the statement; ``errno`` is the MySQL error number
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.node_fault import Impairment
from services.model.plurals import name_list
from services.mysql.privileges import MYSQL_READS, required_privilege

CERTIFICATE_REFUSED = "certificate verify failed"
"""OpenSSL's text, which is all that the driver passes on."""
TLS_FAILED = 2026  # CR_SSL_CONNECTION_ERROR
AUTHENTICATION_FAILED = 2061  # CR_AUTH_PLUGIN_ERR
CLEARTEXT_REFUSED = 2049  # CR_SECURE_AUTH
UNCONVERTIBLE_TEXT = 3854
"""MySQL 9.7 raises this for a table that shows running statements, if one is not valid in utf8mb3."""
_UNKNOWN_PLUGIN = 2059  # CR_AUTH_PLUGIN_CANNOT_LOAD
_DENIED = frozenset({1044, 1045, 1130, 1251, 1524, 1698, 1862, 3118, 3159, 4151})
"""Login errors: access denied, host not allowed, unsupported plugin, expired or locked, TLS required."""

_PASSWORD_EXPIRED = 1820
ACCOUNT_BLOCKED = 3955, 4150  # after failed logins, on MySQL and on MariaDB
_LOCKED = "the account is locked: run ALTER USER ... ACCOUNT UNLOCK"
_PLUGINS = "for the account, use one of the authentication plugins listed in docs/start/servers.md"
_ADVICE = {
    1040: "the server has too many connections: raise max_connections or close some connections",
    1044: "grant the account the privileges listed in docs/start/servers.md",
    1045: "check MySQLTopologyUser and MySQLTopologyPassword, and the account's host part",
    1095: "grant the account CONNECTION_ADMIN and SYSTEM_USER (MariaDB: CONNECTION ADMIN)",
    1129: "the server has blocked this host after failed handshakes: run `mysqladmin flush-hosts` on it",
    1130: "create the account for this host, or for '%'",
    1142: f"GRANT SELECT ON {MYSQL_READS} TO the account of MySQLTopologyUser",
    1227: "grant the account the privileges listed in docs/start/servers.md",
    1524: "the account does not exist, or the server lacks its authentication plugin",  # MySQL may name any
    1698: "the account allows only socket authentication: set a password for it",
    3118: _LOCKED,
    4151: _LOCKED,  # MariaDB
    6038: "GRANT TRANSACTION_GTID_TAG ON *.* TO the account of MySQLTopologyUser",
    1470: "a value, probably the replication password, is longer than the server allows",
    3159: "the server requires TLS: set MySQLTopologyUseMutualTLS or MySQLTopologyUseMixedTLS",
    TLS_FAILED: "check the server's certificate and tls_version, and orchestray's TLS settings",
    _UNKNOWN_PLUGIN: _PLUGINS,
    AUTHENTICATION_FAILED: _PLUGINS,
}


_NEEDS_PRIVILEGE = 1227


def advice_for(errno: int, text: str = "") -> str:
    """Return a suggested fix for a MySQL error number, or "" if there is no general advice."""
    privilege = required_privilege(text) if errno == _NEEDS_PRIVILEGE else ""
    if privilege:
        return f"GRANT {privilege} ON *.* TO the account of MySQLTopologyUser"
    return _ADVICE.get(errno, "")


def connect_outcome(errno: int) -> CheckOutcome:
    """Return the check outcome for an error that the server sent during the handshake or login."""
    return CheckOutcome.DENIED if errno in _DENIED else CheckOutcome.REJECTED


class MySQLError(Exception):
    """An error whose message names the server, the failure and any known fix. It contains no secrets."""

    def __init__(self, key: InstanceKey, text: str, errno: int = 0) -> None:
        advice = advice_for(errno, text)
        self.reason = text + (f" ({advice})" if advice else "")
        """The message without the server name."""
        super().__init__(f"{key}: {self.reason}")
        self.key = key
        self.text = text
        self.errno = errno


class ConnectError(MySQLError):
    """A usable connection to the server could not be established."""

    def __init__(self, key: InstanceKey, outcome: CheckOutcome, text: str, errno: int = 0) -> None:
        super().__init__(key, text, errno)
        self.outcome = outcome


class LostError(MySQLError):
    """The connection was lost or the reply timed out. The statement may have been executed."""

    def __init__(self, key: InstanceKey, text: str, *, timed_out: bool, is_shutdown: bool = False) -> None:
        super().__init__(key, text)
        self.is_shutdown = is_shutdown
        self.timed_out = timed_out

    @property
    def outcome(self) -> CheckOutcome:
        return CheckOutcome.STALLED if self.timed_out else CheckOutcome.LOST


class StatementError(MySQLError):
    """The server returned an error, so the statement had no effect."""


_QUOTE = re.compile(r"""(?<![A-Za-z])['"`]""")
_QUOTES_ONLY_NAMES = frozenset({1044, 1142, 1146})


@contextmanager
def secret_statement() -> Iterator[None]:
    """Truncate error messages at the first quotation mark, for statements that may contain a password.

    Masking the password is not enough, because the server may truncate or escape the text that it quotes.
    """
    try:
        yield
    except StatementError as error:
        quote = _QUOTE.search(error.text)
        if quote is None or error.errno in _QUOTES_ONLY_NAMES:
            raise
        text = f"{error.text[: quote.start()]}(withheld: it may contain a password) [error {error.errno}]"
        raise StatementError(error.key, text, error.errno) from None


def is_login_refused(error: MySQLError) -> bool:
    """Return whether the account cannot log in, or cannot run its first statement."""
    is_denied = isinstance(error, ConnectError) and error.outcome is CheckOutcome.DENIED
    return is_denied or error.errno in (_PASSWORD_EXPIRED, CLEARTEXT_REFUSED, *ACCOUNT_BLOCKED)


def tls_failure_advice(servers: Sequence[InstanceKey], failure: str) -> Impairment:
    return Impairment(
        f"TLS is offered by {name_list(servers)}, but fails ({failure}), so takeovers, rejoins and rebuilds "
        "that need a password there are refused",
        'correct the certificate or the MySQLTopologySSL… keys, or set "MySQLTopologyPreferTLS": false to '
        "send passwords in clear text",
    )
