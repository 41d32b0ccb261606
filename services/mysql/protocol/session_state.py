"""Sets the session state that orchestray relies on, whatever the global variables and ``init_connect`` say.

The statements take the place of the driver's own ``SET NAMES``, so they cost no round trip. Versioned
comments hide a variable from the servers that lack it: MariaDB skips those of MySQL 5.7 and later.
"""

from __future__ import annotations

import codecs
import inspect
import re
import ssl
from typing import TYPE_CHECKING, Any, NoReturn

import pymysql
from pymysql.constants import CLIENT, SERVER_STATUS

from services.mysql.errors import CLEARTEXT_REFUSED

if TYPE_CHECKING:
    from collections.abc import Buffer


CHARSET_ONLY = "SET NAMES utf8mb4"
"""The setup for a peer that speaks the protocol but is not a database server."""

OWN_SQL_MODE = "sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION'"
"""Other modes change how quotes, backslashes, empty strings and CHAR columns are read."""

USER_QUERIES = (
    # MySQL's handshake reports autocommit as enabled even if it is not, so the driver would not set it.
    f"{CHARSET_ONLY}, autocommit = 1, completion_type = 'NO_CHAIN', wait_timeout = 28800"
)
"""The setup for configured queries. They keep the server's defaults, but hold no locks between runs."""

OWN_STATEMENTS = (
    f"{USER_QUERIES}, {OWN_SQL_MODE}, time_zone = '+00:00', lc_messages = 'en_US', "
    "sql_select_limit = 18446744073709551615, sql_big_selects = 1, sql_safe_updates = 0, "
    "sql_quote_show_create = 1"
    "/*!50708 , max_execution_time = 0 */"
    "/*M!100300 , max_statement_time = 0, idle_transaction_timeout = 0, "
    "idle_readonly_transaction_timeout = 0, idle_write_transaction_timeout = 0, "
    "thread_pool_priority = 'high' */; "
    # A separate statement is parsed under the new sql_mode, in which '' is not NULL.
    "SET SESSION sql_auto_is_null = 0 /*M!100300 , default_master_connection = '' */; "
    "/*!50605 SET SESSION TRANSACTION READ WRITE */"
)
"""The setup for orchestray's own statements. Fenced and backend sessions then shorten their timeouts."""

_PERCONA_PRIORITY = "SET SESSION thread_pool_high_prio_mode = 'statements'"
"""Without priority, a thread pool queues a ping behind the clients. No versioned comment selects Percona."""
_PERCONA_VERSION = re.compile(r"\d+\.\d+\.\d+-[1-9](?!.*MariaDB)")
"""It has a release number, as in 8.0.33-25. So have some other builds, which lack the variable."""
_UNKNOWN_VARIABLE = 1193


def _decode_leniently(data: Buffer, _errors: str = "") -> tuple[str, int]:
    return codecs.utf_8_decode(data, "replace", True)


_LENIENT_UTF8 = codecs.CodecInfo(codecs.utf_8_encode, _decode_leniently, name="orchestray_lenient_utf8")
"""The process list shows statements as clients sent them, with binary data, and cuts them inside a character.
The driver would fail on both, and has no option for that."""
codecs.register({_LENIENT_UTF8.name: _LENIENT_UTF8}.get)


class _CleartextRefusal:
    """Takes the place of the driver's plugins that would send the password as it is."""

    def __init__(self, _connection: object) -> None:
        pass

    def authenticate(self, _packet: object) -> NoReturn:
        raise pymysql.err.OperationalError(
            CLEARTEXT_REFUSED,
            "the server asks for the password in clear text, which was not sent: use TLS with a CA file, or "
            "set AllowCleartextPasswords to true",
        )


class SessionDriver(pymysql.connections.Connection):
    """A PyMySQL connection that runs ``setup`` as part of logging in. It allows several statements.

    Without ``allows_cleartext``, it sends a clear-text password only to a server with a verified certificate.
    With ``is_tls_optional``, it also logs in to a server that offers no TLS.
    """

    def __init__(
        self,
        *,
        setup: str = OWN_STATEMENTS,
        client_flag: int = 0,
        allows_cleartext: bool = False,
        is_tls_optional: bool = False,
        **options: Any,
    ) -> None:
        self._setup = setup
        is_verified = getattr(options.get("ssl"), "verify_mode", None) == ssl.CERT_REQUIRED
        if not (allows_cleartext or is_verified):
            options["auth_plugin_map"] = dict.fromkeys(("mysql_clear_password", "dialog"), _CleartextRefusal)
        options.setdefault("autocommit", None)
        super().__init__(charset="utf8mb4", client_flag=client_flag | CLIENT.MULTI_STATEMENTS, **options)
        self.encoding = _LENIENT_UTF8.name
        if is_tls_optional:  # PyMySQL's own optional mode takes no context
            self._ssl_required = False
            self.client_flag &= ~CLIENT.SSL

    @property
    def has_unfinished_handshake(self) -> bool:
        """Return whether the server has offered TLS, and the session has not been established."""
        is_offered = getattr(self, "server_capabilities", 0) & CLIENT.SSL
        return bool(self.ssl and is_offered and not self._secure)  # type: ignore[attr-defined]

    def set_character_set(self, charset: str, collation: str | None = None) -> None:
        """Run the setup. PyMySQL calls this method once, right after authentication."""
        version = self.server_version  # type: ignore[attr-defined]
        may_be_percona = self._setup == OWN_STATEMENTS and _PERCONA_VERSION.match(version)
        with self.cursor(pymysql.cursors.Cursor) as cursor:
            try:
                cursor.execute(f"{self._setup}; {_PERCONA_PRIORITY}" if may_be_percona else self._setup)
                while cursor.nextset():
                    pass
            except pymysql.MySQLError as error:
                if error.args[0] != _UNKNOWN_VARIABLE or "thread_pool_high_prio_mode" not in str(error):
                    raise
            if self.server_status & SERVER_STATUS.SERVER_STATUS_IN_TRANS:  # type: ignore[attr-defined]
                cursor.execute("COMMIT")  # init_connect has begun a transaction


def changed_driver_interfaces() -> list[str]:
    """Return the private parts of PyMySQL that orchestray relies on, and that this version lacks."""
    driver = pymysql.connections.Connection(defer_connect=True, ssl_disabled=True, user="unused")
    used = (
        "_sock", "_read_timeout", "_force_close", "_execute_command", "_read_packet", "_secure",
        "_ssl_required",
    )  # fmt: skip
    changed = [name for name in used if not hasattr(driver, name)]
    if "set_character_set" not in inspect.unwrap(type(driver).connect).__code__.co_names:
        changed.append("the call of set_character_set in connect")
    return changed
