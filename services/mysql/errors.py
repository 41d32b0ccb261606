"""The errors of one server.

MySQLError
├── ConnectError      no usable connection; ``outcome`` is the kind of failure
├── LostError         the connection broke or timed out: the statement may have been executed
└── StatementError    the server refused the statement; ``errno`` is its number
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.privileges import MYSQL_READS, required_privilege

__all__ = [
    "ConnectError",
    "LostError",
    "MySQLError",
    "StatementError",
    "advice_for",
    "connect_outcome",
    "secret_statement",
]

_DENIED = frozenset({1044, 1045, 1130, 1251, 1698, 1862, 3118, 3159, 4151})
"""Login refused: access denied, host not allowed, plugin, expired or locked account, TLS required."""

_LOCKED = "the account is locked: ALTER USER ... ACCOUNT UNLOCK"
_ADVICE = {
    1040: "all connections of the server are in use: raise max_connections or free some",
    1044: "grant the account the privileges that docs/servers.md lists",
    1045: "check MySQLTopologyUser and MySQLTopologyPassword, and the account's host part",
    1095: "grant the account CONNECTION_ADMIN and SYSTEM_USER (MariaDB: CONNECTION ADMIN)",
    1129: "the server has blocked this host after failed handshakes: run `mysqladmin flush-hosts` there",
    1130: "create the account for this host, or for '%'",
    1142: f"GRANT SELECT ON {MYSQL_READS} TO the account of MySQLTopologyUser",
    1227: "grant the account the privileges that docs/servers.md lists",
    1698: "the account authenticates by socket only: give it a password",
    3118: _LOCKED,
    4151: _LOCKED,  # MariaDB's number
    6038: "GRANT TRANSACTION_GTID_TAG ON *.* TO the account of MySQLTopologyUser",
    1470: "a value, probably the replication password, is longer than the server allows",
    3159: "the server demands TLS: set MySQLTopologyUseMutualTLS or MySQLTopologyUseMixedTLS",
}


_NEEDS_PRIVILEGE = 1227


def advice_for(errno: int, text: str = "") -> str:
    """What an operator can do about a server's error; empty where nothing general is known."""
    privilege = required_privilege(text) if errno == _NEEDS_PRIVILEGE else ""
    if privilege:
        return f"GRANT {privilege} ON *.* TO the account of MySQLTopologyUser"
    return _ADVICE.get(errno, "")


def connect_outcome(errno: int) -> CheckOutcome:
    """The outcome for an error packet that comes instead of a greeting or an OK."""
    return CheckOutcome.DENIED if errno in _DENIED else CheckOutcome.REJECTED


class MySQLError(Exception):
    """The text names the instance, what failed and, if known, what to do; no secrets."""

    def __init__(self, key: InstanceKey, text: str, errno: int = 0) -> None:
        advice = advice_for(errno, text)
        self.reason = text + (f" ({advice})" if advice else "")
        """The text without the instance's name."""
        super().__init__(f"{key}: {self.reason}")
        self.key = key
        self.text = text
        self.errno = errno


class ConnectError(MySQLError):
    """There is no usable connection."""

    def __init__(self, key: InstanceKey, outcome: CheckOutcome, text: str, errno: int = 0) -> None:
        super().__init__(key, text, errno)
        self.outcome = outcome


class LostError(MySQLError):
    """The connection broke, or the answer did not come in time. The statement may have run."""

    def __init__(self, key: InstanceKey, text: str, *, timed_out: bool) -> None:
        super().__init__(key, text)
        self.timed_out = timed_out

    @property
    def outcome(self) -> CheckOutcome:
        return CheckOutcome.STALLED if self.timed_out else CheckOutcome.LOST


class StatementError(MySQLError):
    """The server answered with an error packet: nothing of this statement took effect."""


_QUOTE = re.compile(r"""(?<![A-Za-z])['"`]""")
_QUOTES_ONLY_NAMES = frozenset({1044, 1142, 1146})


@contextmanager
def secret_statement() -> Iterator[None]:
    """For statements that may contain a password: errors are cut off where the server starts to quote.

    Masking the password is not enough, because the quotation may be truncated or escaped.
    """
    try:
        yield
    except StatementError as error:
        quote = _QUOTE.search(error.text)
        if quote is None or error.errno in _QUOTES_ONLY_NAMES:
            raise
        text = f"{error.text[: quote.start()]}(withheld: it may contain a password) [error {error.errno}]"
        raise StatementError(error.key, text, error.errno) from None
