"""The CHANGE REPLICATION SOURCE options that are preserved when a channel is moved or copied.

SOURCE_BIND, SOURCE_DELAY, NETWORK_NAMESPACE, PRIVILEGE_CHECKS_USER and filters are specific to each server.
A move leaves them unchanged, and a copy omits them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from services.mysql.literals import quoted_text

_UNSUPPORTED = (1000,)


def _flag_literal(value: str) -> str:
    return str(int(value.lower() in ("1", "yes", "ignored")))


def _int_literal(value: str) -> str:
    return str(int(value))


def _seconds_literal(value: str) -> str:
    return f"{float(value):.3f}"


def _keyword_literal(value: str) -> str:
    return value if value.isalpha() else "STREAM"


@dataclass(frozen=True, slots=True)
class ChannelOption:
    """A channel option. ``mysql`` and ``mariadb`` are the earliest dialect versions that support it."""

    columns: tuple[str, ...]
    """The option's column names in the replica status, performance_schema or mysql.slave_master_info."""
    literal: Callable[[str], str] = quoted_text
    mysql: tuple[int, ...] = ()
    mariadb: tuple[int, ...] = ()
    is_of_applier: bool = False
    """Applier options have no SOURCE_ prefix and cannot be specified while the SQL thread is running."""


CHANNEL_OPTIONS: Mapping[str, ChannelOption] = {
    "SSL": ChannelOption(("Source_SSL_Allowed",), _flag_literal),
    "SSL_CA": ChannelOption(("Source_SSL_CA_File",)),
    "SSL_CAPATH": ChannelOption(("Source_SSL_CA_Path",)),
    "SSL_CERT": ChannelOption(("Source_SSL_Cert",)),
    "SSL_KEY": ChannelOption(("Source_SSL_Key",)),
    "SSL_CIPHER": ChannelOption(("Source_SSL_Cipher",)),
    "SSL_CRL": ChannelOption(("Source_SSL_Crl",)),
    "SSL_CRLPATH": ChannelOption(("Source_SSL_Crlpath",)),
    "SSL_VERIFY_SERVER_CERT": ChannelOption(("Source_SSL_Verify_Server_Cert",), _flag_literal),
    "TLS_VERSION": ChannelOption(("Source_TLS_Version",), mariadb=_UNSUPPORTED),
    "TLS_CIPHERSUITES": ChannelOption(
        ("TLS_CIPHERSUITES", "Tls_ciphersuites"), mysql=(8, 0, 19), mariadb=_UNSUPPORTED
    ),
    "PUBLIC_KEY_PATH": ChannelOption(("Source_public_key_path",), mysql=(8,), mariadb=_UNSUPPORTED),
    "GET_PUBLIC_KEY": ChannelOption(("Get_Source_public_key",), _flag_literal, (8,), _UNSUPPORTED),
    "CONNECT_RETRY": ChannelOption(("Connect_Retry",), _int_literal),
    "RETRY_COUNT": ChannelOption(("Source_Retry_Count",), _int_literal, mariadb=(12, 0, 1)),
    "HEARTBEAT_PERIOD": ChannelOption(
        ("HEARTBEAT_INTERVAL", "Replica_heartbeat_period", "Heartbeat"), _seconds_literal
    ),
    "COMPRESSION_ALGORITHMS": ChannelOption(
        ("COMPRESSION_ALGORITHM", "Source_compression_algorithm"), mysql=(8, 0, 19), mariadb=_UNSUPPORTED
    ),
    "ZSTD_COMPRESSION_LEVEL": ChannelOption(
        ("ZSTD_COMPRESSION_LEVEL", "Source_zstd_compression_level"), _int_literal, (8, 0, 19), _UNSUPPORTED
    ),
    "REQUIRE_ROW_FORMAT": ChannelOption(
        ("REQUIRE_ROW_FORMAT",), _flag_literal, (8, 0, 19), _UNSUPPORTED, is_of_applier=True
    ),
    "REQUIRE_TABLE_PRIMARY_KEY_CHECK": ChannelOption(
        ("REQUIRE_TABLE_PRIMARY_KEY_CHECK",), _keyword_literal, (8, 0, 23), _UNSUPPORTED, is_of_applier=True
    ),
    "GTID_ONLY": ChannelOption(("GTID_ONLY",), _flag_literal, (8, 0, 27), _UNSUPPORTED, is_of_applier=True),
    "APPLIER_VERSION": ChannelOption(
        ("APPLIER_VERSION",), _int_literal, (26, 7), _UNSUPPORTED, is_of_applier=True
    ),
}
"""The options, keyed by name without the SOURCE_ or MASTER_ prefix."""


def parse_channel_options(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the SQL literal of each channel option that is set in the given status columns."""
    options = {
        name: option.literal(settings[column])
        for name, option in CHANNEL_OPTIONS.items()
        for column in option.columns
        if settings.get(column)
    }
    # Older MariaDB versions report the CA in the certificate revocation list columns.
    for revoked, trusted in (("SSL_CRL", "SSL_CA"), ("SSL_CRLPATH", "SSL_CAPATH")):
        if "Using_Gtid" in settings and options.get(revoked) == options.get(trusted):
            options.pop(revoked, None)
    return options
