"""The options of CHANGE REPLICATION SOURCE that a channel keeps when it is moved or copied.

SOURCE_BIND, SOURCE_DELAY, NETWORK_NAMESPACE, PRIVILEGE_CHECKS_USER and filters belong to one server. A move
leaves them unchanged, and a copy omits them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from services.mysql.literals import quoted_text

__all__ = ["CHANNEL_OPTIONS", "ChannelOption", "options_in"]

_NEVER = (1000,)


def _flag(value: str) -> str:
    return str(int(value.lower() in ("1", "yes", "ignored")))


def _integer(value: str) -> str:
    return str(int(value))


def _seconds(value: str) -> str:
    return f"{float(value):.3f}"


def _keyword(value: str) -> str:
    return value if value.isalpha() else "STREAM"


@dataclass(frozen=True, slots=True)
class ChannelOption:
    """``mysql`` and ``mariadb`` are the first dialects that accept it."""

    columns: tuple[str, ...]
    """Where servers show it: the replica status, performance_schema or mysql.slave_master_info."""
    literal: Callable[[str], str] = quoted_text
    mysql: tuple[int, ...] = ()
    mariadb: tuple[int, ...] = ()
    is_of_applier: bool = False
    """It has no SOURCE_ prefix, and cannot be stated while the SQL thread runs."""


CHANNEL_OPTIONS: Mapping[str, ChannelOption] = {
    "SSL": ChannelOption(("Source_SSL_Allowed",), _flag),
    "SSL_CA": ChannelOption(("Source_SSL_CA_File",)),
    "SSL_CAPATH": ChannelOption(("Source_SSL_CA_Path",)),
    "SSL_CERT": ChannelOption(("Source_SSL_Cert",)),
    "SSL_KEY": ChannelOption(("Source_SSL_Key",)),
    "SSL_CIPHER": ChannelOption(("Source_SSL_Cipher",)),
    "SSL_CRL": ChannelOption(("Source_SSL_Crl",)),
    "SSL_CRLPATH": ChannelOption(("Source_SSL_Crlpath",)),
    "SSL_VERIFY_SERVER_CERT": ChannelOption(("Source_SSL_Verify_Server_Cert",), _flag),
    "TLS_VERSION": ChannelOption(("Source_TLS_Version",), mariadb=_NEVER),
    "TLS_CIPHERSUITES": ChannelOption(
        ("TLS_CIPHERSUITES", "Tls_ciphersuites"), mysql=(8, 0, 19), mariadb=_NEVER
    ),
    "PUBLIC_KEY_PATH": ChannelOption(("Source_public_key_path",), mysql=(8,), mariadb=_NEVER),
    "GET_PUBLIC_KEY": ChannelOption(("Get_Source_public_key",), _flag, (8,), _NEVER),
    "CONNECT_RETRY": ChannelOption(("Connect_Retry",), _integer),
    "RETRY_COUNT": ChannelOption(("Source_Retry_Count",), _integer, mariadb=(12, 0, 1)),
    "HEARTBEAT_PERIOD": ChannelOption(
        ("HEARTBEAT_INTERVAL", "Replica_heartbeat_period", "Heartbeat"), _seconds
    ),
    "COMPRESSION_ALGORITHMS": ChannelOption(
        ("COMPRESSION_ALGORITHM", "Source_compression_algorithm"), mysql=(8, 0, 19), mariadb=_NEVER
    ),
    "ZSTD_COMPRESSION_LEVEL": ChannelOption(
        ("ZSTD_COMPRESSION_LEVEL", "Source_zstd_compression_level"), _integer, (8, 0, 19), _NEVER
    ),
    "REQUIRE_ROW_FORMAT": ChannelOption(
        ("REQUIRE_ROW_FORMAT",), _flag, (8, 0, 19), _NEVER, is_of_applier=True
    ),
    "REQUIRE_TABLE_PRIMARY_KEY_CHECK": ChannelOption(
        ("REQUIRE_TABLE_PRIMARY_KEY_CHECK",), _keyword, (8, 0, 23), _NEVER, is_of_applier=True
    ),
}
"""By name, without the SOURCE_ or MASTER_ prefix."""


def options_in(settings: Mapping[str, str]) -> dict[str, str]:
    """The options that are set in these columns, each with its SQL literal."""
    options = {
        name: option.literal(settings[column])
        for name, option in CHANNEL_OPTIONS.items()
        for column in option.columns
        if settings.get(column)
    }
    # Older MariaDB versions show the CA in the columns of the revocation list.
    for revoked, trusted in (("SSL_CRL", "SSL_CA"), ("SSL_CRLPATH", "SSL_CAPATH")):
        if "Using_Gtid" in settings and options.get(revoked) == options.get(trusted):
            options.pop(revoked, None)
    return options
