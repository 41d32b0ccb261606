"""Global variables that give new sessions unusual defaults."""

from services.sandbox.server import MySQLServer


def unusual_defaults(server: MySQLServer) -> dict[str, str]:
    """Return SQL literals by variable name. Each would break a client that relies on the stock value."""
    modes = "ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH,TRADITIONAL"
    common = {
        "autocommit": "0",
        "completion_type": "'RELEASE'",
        "time_zone": "'+08:00'",
        "lc_messages": "'de_DE'",
        "sql_select_limit": "1",
        "sql_safe_updates": "1",
        "sql_auto_is_null": "1",
        "sql_quote_show_create": "0",
        "max_join_size": "2",
        "wait_timeout": "2",
        "default_storage_engine": "'MyISAM'",
        "init_connect": "'SET NAMES latin1; SET autocommit = 0; START TRANSACTION'",
    }
    if server.flavour.name == "mariadb":
        return common | {
            "sql_mode": f"'{modes},ORACLE,EMPTY_STRING_IS_NULL'",
            "max_statement_time": "0.2",
            "idle_transaction_timeout": "1",
            "tx_isolation": "'SERIALIZABLE'",
            "tx_read_only": "1",
        }
    return common | {
        "sql_mode": f"'{modes}'",
        "max_execution_time": "200",
        **({} if server.variable("version").startswith("5.") else {"sql_require_primary_key": "1"}),
        "transaction_isolation": "'SERIALIZABLE'",
        "transaction_read_only": "1",
    }
