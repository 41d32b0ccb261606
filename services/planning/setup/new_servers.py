"""The options with which an empty server can become a member of a cluster."""

from __future__ import annotations

from collections.abc import Collection

from services.planning.setup.model import ServerSetup

_COPIED = (
    "binlog_format",
    "sync_binlog",
    "gtid_strict_mode",
    "gtid_mode",
    "enforce_gtid_consistency",
    "max_connect_errors",
)


def options_for_new_server(
    server: ServerSetup, master: ServerSetup, used_ids: Collection[int]
) -> dict[str, str]:
    values = {name: master.variables[name] for name in _COPIED if name in server.variables}
    if int(server.variables["server_id"]) in (0, *used_ids):
        values["server_id"] = str(max(used_ids) + 1)
    if server.variables["log_bin"] != "ON":
        values["log_bin"] = "binlog"
    values[f"log_{'replica' if server.is_mysql_since(8, 0, 26) else 'slave'}_updates"] = "ON"
    values |= {"event_scheduler": "OFF"} if server.instance.is_mariadb else {}
    return values | {server.read_only_variable: "ON"}
