"""Names all that a site must set up for a rebuild, so that a DBA need not find it one refusal at a time."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.abilities import Feature
from services.model.instance import Instance

INSTALL_CLONE = "INSTALL PLUGIN clone SONAME 'mysql_clone.so'"


def unlogged_sql(server: Instance, statements: Sequence[str]) -> str:
    """Return statements that change only this server, and so cause no errant transaction."""
    if server.super_read_only:
        statements = ["SET GLOBAL super_read_only = OFF", *statements, "SET GLOBAL super_read_only = ON"]
    return f"run on {server.key}: SET SESSION sql_log_bin = 0; {'; '.join(statements)};"


def missing_on_servers(target: Instance, donor: Instance, *, by_hook: bool, is_refused: bool) -> list[str]:
    """Describe the plugins and privileges that the two servers lack, with the statements that add them.

    Some privileges only help, so they are named only if the rebuild ``is_refused`` anyway.
    """
    features = (Feature.REBUILD,) if by_hook else (Feature.REBUILD, Feature.CLONE)
    lacking = {
        server.key: [name for feature, name in server.missing_feature_privileges if feature in features]
        for server in (target, donor)
    }
    cannot_clone = (
        target.lacks_clone_plugin
        or donor.lacks_clone_plugin
        or "CLONE_ADMIN" in lacking[target.key]
        or "BACKUP_ADMIN" in lacking[donor.key]
        or ("SHOW VIEW" in lacking[donor.key] and not target.needs_accept_loss)
    )
    if not is_refused and (by_hook or not cannot_clone):
        return []
    found = []
    for server in (target, donor):
        needs, statements = [], []
        if server.lacks_clone_plugin and not by_hook:
            needs.append("lacks the clone plugin")
            statements.append(INSTALL_CLONE)
        if names := lacking[server.key]:
            needs.append(f"has not granted {', '.join(names)} to orchestray")
            statements.append(f"GRANT {', '.join(names)} ON *.* TO {server.account}")
        if needs:
            found.append(f"{server.key} {' and '.join(needs)}, so {unlogged_sql(server, statements)}")
    return found
