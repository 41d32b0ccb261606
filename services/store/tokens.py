"""Records in the settings table which access tokens have been used to log in, without storing the tokens."""

from __future__ import annotations

from sqlalchemy import Connection, delete, select

from services.model.records.recoveries import AuditEntry
from services.store.audit import write_audit_entries
from services.store.database import StorePart
from services.store.rows import upsert
from services.store.schema import SETTINGS

_USED = "used-token:"


class TokenStore(StorePart):
    async def use(self, token_id: str, until: str, audit: AuditEntry) -> bool:
        """Mark a token as used until ``until``. Returns True only on its first use."""
        name = _USED + token_id

        def work(connection: Connection) -> bool:
            if connection.execute(select(SETTINGS).where(SETTINGS.c.name == name)).first() is not None:
                return False
            expired = SETTINGS.c.name.startswith(_USED), SETTINGS.c.value < audit.at
            connection.execute(delete(SETTINGS).where(*expired))
            upsert(connection, SETTINGS, [{"name": name, "value": until}])
            write_audit_entries(connection, [audit])
            return True

        return await self._database.write(work)
