"""The table of global variables that matter to a master.

Replicas are drained, tuned for catching up, or set up for reports, so the one with the right data may still
make a poor master. Variables that only affect speed are omitted. So are those that other rules cover:
``read_only``, GTID mode, binary logging, filters, semi-sync and the event scheduler.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from operator import ne

SettingValues = tuple[tuple[str, str], ...]
"""The names and values of a server's settings that differ from `Setting.usual`."""


class Effect(StrEnum):
    CLOSED = "closed"
    """An ordinary account cannot connect or commit, or InnoDB runs in forced recovery."""
    WEAKER = "weaker"
    """Commits are protected less than on the current master."""
    DIFFERENT = "different"
    """Applications behave differently than on the current master."""


@dataclass(frozen=True, slots=True)
class Setting:
    name: str
    effect: Effect
    usual: str
    """The value that is not stored, and that is assumed for a version without this variable."""
    applies: Callable[[str, str], bool] = ne
    """Takes a server's value and the one to compare it with, and returns whether the effect applies."""
    needs_restart: bool = False
    is_secret: bool = False
    """Whether the value is SQL text that may contain a password. Only a digest of it is kept."""


def _number(value: str) -> float:
    try:
        return float(value)
    except ValueError:
        return math.nan  # neither lower nor higher than any other value


def _is_lower(value: str, other: str) -> bool:
    return _number(value) < _number(other)


def _is_higher(value: str, other: str) -> bool:
    return _is_lower(other, value)


def _is_stricter(value: str, other: str) -> bool:
    """Compare two limits for which 0 means no limit."""
    return (_number(value) or math.inf) < (_number(other) or math.inf)


def _is_rarer(value: str, other: str) -> bool:
    """Compare two intervals for which 0 means never."""
    return _is_stricter(other, value)


def _weakest_first(*weak: str) -> Callable[[str, str], bool]:
    """Return a comparison in which all unlisted values are equally strong."""

    def strength(value: str) -> int:
        return weak.index(value) if value in weak else len(weak)

    return lambda value, other: strength(value) < strength(other)


_CLOSED, _WEAKER, _DIFFERENT = Effect
_UNLIMITED = str(2**64 - 1)

MASTER_SETTINGS: tuple[Setting, ...] = (
    Setting("offline_mode", _CLOSED, "OFF"),
    Setting("transaction_read_only", _CLOSED, "OFF"),
    Setting("innodb_read_only", _CLOSED, "OFF", needs_restart=True),
    Setting("innodb_force_recovery", _CLOSED, "0", needs_restart=True),
    # crash safety
    Setting("sync_binlog", _WEAKER, "1", _is_rarer),
    Setting("innodb_flush_log_at_trx_commit", _WEAKER, "1", _weakest_first("0", "2")),
    Setting("rocksdb_flush_log_at_trx_commit", _WEAKER, "1", _weakest_first("0", "2")),
    Setting("innodb_doublewrite", _WEAKER, "ON", _weakest_first("OFF", "DETECT_ONLY"), needs_restart=True),
    Setting(
        "innodb_flush_method", _WEAKER, "fsync", _weakest_first("nosync", "littlesync"), needs_restart=True
    ),
    Setting("innodb_log_checksums", _WEAKER, "ON", _weakest_first("OFF")),
    Setting("binlog_error_action", _WEAKER, "ABORT_SERVER", _weakest_first("IGNORE_ERROR")),
    Setting("sync_frm", _WEAKER, "ON", _weakest_first("OFF")),
    # logins and privileges
    Setting("require_secure_transport", _DIFFERENT, "OFF"),
    Setting("tls_version", _DIFFERENT, "TLSv1.2,TLSv1.3"),
    Setting("skip_name_resolve", _DIFFERENT, "OFF"),
    Setting("proxy_protocol_networks", _DIFFERENT, ""),
    Setting("init_connect", _DIFFERENT, "", is_secret=True),
    Setting("default_password_lifetime", _DIFFERENT, "0", _is_stricter),
    Setting("activate_all_roles_on_login", _DIFFERENT, "OFF"),
    Setting("mandatory_roles", _DIFFERENT, ""),
    Setting("partial_revokes", _DIFFERENT, "OFF"),
    Setting("local_infile", _DIFFERENT, "OFF"),
    Setting("log_bin_trust_function_creators", _DIFFERENT, "OFF"),
    # limits
    Setting("max_connections", _DIFFERENT, "151", _is_lower),
    Setting("max_user_connections", _DIFFERENT, "0", _is_stricter),
    Setting("max_allowed_packet", _DIFFERENT, "67108864", _is_lower),
    Setting("max_prepared_stmt_count", _DIFFERENT, "16382", _is_lower),
    Setting("max_binlog_cache_size", _DIFFERENT, "18446744073709547520", _is_lower),
    Setting("max_execution_time", _DIFFERENT, "0", _is_stricter),
    Setting("max_statement_time", _DIFFERENT, "0.000000", _is_stricter),
    Setting("max_join_size", _DIFFERENT, _UNLIMITED, _is_lower),
    Setting("max_sp_recursion_depth", _DIFFERENT, "0", _is_lower),
    Setting("cte_max_recursion_depth", _DIFFERENT, "1000", _is_lower),
    Setting("max_recursive_iterations", _DIFFERENT, "1000", _is_lower),
    Setting("connection_memory_limit", _DIFFERENT, _UNLIMITED, _is_lower),
    Setting("max_session_mem_used", _DIFFERENT, str(2**63 - 1), _is_lower),
    Setting("group_concat_max_len", _DIFFERENT, "1024", _is_lower),
    Setting("sql_select_limit", _DIFFERENT, _UNLIMITED, _is_lower),
    Setting("wait_timeout", _DIFFERENT, "28800", _is_lower),
    Setting("idle_transaction_timeout", _DIFFERENT, "0", _is_stricter),
    Setting("idle_write_transaction_timeout", _DIFFERENT, "0", _is_stricter),
    Setting("idle_readonly_transaction_timeout", _DIFFERENT, "0", _is_stricter),
    Setting("kill_idle_transaction", _DIFFERENT, "0", _is_stricter),
    # transactions and locks
    Setting("autocommit", _DIFFERENT, "ON"),
    Setting("completion_type", _DIFFERENT, "NO_CHAIN"),
    Setting("transaction_isolation", _DIFFERENT, "REPEATABLE-READ"),
    Setting("innodb_snapshot_isolation", _DIFFERENT, "OFF"),
    Setting("lock_wait_timeout", _DIFFERENT, "31536000"),
    Setting("innodb_lock_wait_timeout", _DIFFERENT, "50"),
    Setting("innodb_rollback_on_timeout", _DIFFERENT, "OFF"),
    Setting("innodb_deadlock_detect", _DIFFERENT, "ON"),
    Setting("xa_detach_on_prepare", _DIFFERENT, "ON"),
    Setting("session_track_gtids", _DIFFERENT, "OFF"),
    Setting("binlog_group_commit_sync_delay", _DIFFERENT, "0", _is_higher),
    Setting("binlog_commit_wait_count", _DIFFERENT, "0", _is_higher),
    # the meaning of statements
    Setting("sql_mode", _DIFFERENT, ""),
    Setting("old_mode", _DIFFERENT, ""),
    Setting("time_zone", _DIFFERENT, "SYSTEM"),
    Setting("system_time_zone", _DIFFERENT, "UTC"),
    Setting("character_set_server", _DIFFERENT, "utf8mb4"),
    Setting("collation_server", _DIFFERENT, "utf8mb4_0900_ai_ci"),
    Setting("lower_case_table_names", _DIFFERENT, "0"),
    Setting("lc_time_names", _DIFFERENT, "en_US"),
    Setting("default_week_format", _DIFFERENT, "0"),
    Setting("div_precision_increment", _DIFFERENT, "4"),
    Setting("block_encryption_mode", _DIFFERENT, "aes-128-ecb"),
    Setting("auto_increment_increment", _DIFFERENT, "1"),
    Setting("innodb_autoinc_lock_mode", _DIFFERENT, "2"),
    Setting("foreign_key_checks", _DIFFERENT, "ON"),
    Setting("unique_checks", _DIFFERENT, "ON"),
    Setting("check_constraint_checks", _DIFFERENT, "ON"),
    Setting("sql_safe_updates", _DIFFERENT, "OFF"),
    Setting("sql_auto_is_null", _DIFFERENT, "OFF"),
    Setting("system_versioning_asof", _DIFFERENT, "DEFAULT"),
    Setting("ft_min_word_len", _DIFFERENT, "4"),
    Setting("innodb_ft_min_token_size", _DIFFERENT, "3"),
    Setting("ngram_token_size", _DIFFERENT, "2"),
    # new tables
    Setting("default_storage_engine", _DIFFERENT, "InnoDB"),
    Setting("disabled_storage_engines", _DIFFERENT, ""),
    Setting("enforce_storage_engine", _DIFFERENT, ""),
    Setting("explicit_defaults_for_timestamp", _DIFFERENT, "ON"),
    Setting("innodb_strict_mode", _DIFFERENT, "ON"),
    Setting("sql_require_primary_key", _DIFFERENT, "OFF"),
    Setting("innodb_force_primary_key", _DIFFERENT, "OFF"),
    Setting("sql_generate_invisible_primary_key", _DIFFERENT, "OFF"),
    Setting("default_table_encryption", _DIFFERENT, "OFF"),
    Setting("innodb_encrypt_tables", _DIFFERENT, "OFF"),
    # the binary log, which replicas, backups and change data capture read
    Setting("binlog_format", _DIFFERENT, "ROW"),
    Setting("binlog_row_image", _DIFFERENT, "FULL"),
    Setting("binlog_row_metadata", _DIFFERENT, "MINIMAL"),
    Setting("binlog_row_value_options", _DIFFERENT, ""),
    Setting("binlog_transaction_compression", _DIFFERENT, "OFF"),
    Setting("log_bin_compress", _DIFFERENT, "OFF"),
    Setting("binlog_encryption", _DIFFERENT, "OFF"),
    Setting("encrypt_binlog", _DIFFERENT, "OFF"),
    Setting("binlog_expire_logs_seconds", _DIFFERENT, "0", _is_stricter),
    Setting("expire_logs_days", _DIFFERENT, "0", _is_stricter),
    Setting("binlog_space_limit", _DIFFERENT, "0", _is_stricter, needs_restart=True),
    Setting("max_binlog_total_size", _DIFFERENT, "0", _is_stricter),
)

_OLD_NAMES = {"transaction_read_only": "tx_read_only", "transaction_isolation": "tx_isolation"}
VARIABLE_NAMES = (*(setting.name for setting in MASTER_SETTINGS), *_OLD_NAMES.values())
CLOSING_NAMES = (*(setting.name for setting in MASTER_SETTINGS if setting.effect is _CLOSED), "tx_read_only")


def setting_values(variables: Mapping[str, str]) -> SettingValues:
    """Extract the table's settings from a server's global variables, which have lowercase names."""
    values = {}
    for setting in MASTER_SETTINGS:
        value = variables.get(setting.name, variables.get(_OLD_NAMES.get(setting.name, ""), setting.usual))
        if value != setting.usual:
            values[setting.name] = _digest(value) if setting.is_secret else value
    if "time_zone" in values:  # the system's time zone is not used
        values.pop("system_time_zone", None)
    if "binlog_expire_logs_seconds" in values:  # it overrides, or mirrors, the older variable
        values.pop("expire_logs_days", None)
    if "max_binlog_total_size" in values:  # MariaDB has Percona's name as an alias
        values.pop("binlog_space_limit", None)
    return tuple(values.items())


def is_any_closed(values: SettingValues | None) -> bool:
    return any(name in CLOSING_NAMES for name, _ in values or ())


def _digest(value: str) -> str:
    return hashlib.sha256(value.encode(errors="replace")).hexdigest()[:4]
