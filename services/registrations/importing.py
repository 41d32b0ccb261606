"""The request that imports rows from orchestrator's backend tables."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import ClassVar

from services.model.request_errors import RefusedError
from services.registrations.request import AGREED_CHARACTERS_MAX, Request, RequestContext
from services.store.orchestrator_rows import Tables, convert_tables


@dataclass(frozen=True, slots=True, kw_only=True)
class Import(Request[tuple[dict[str, int], dict[str, int]]]):
    """Imports rows. The result gives the number of new rows and of unreadable rows in each table."""

    affects_recoveries: ClassVar[bool] = True

    tables: Tables

    async def carry_out(self, context: RequestContext) -> tuple[dict[str, int], dict[str, int]]:
        rows, unreadable = convert_tables(self.tables, context.settings, context.now)
        text = json.dumps(rows)
        if len(text) > AGREED_CHARACTERS_MAX:
            raise RefusedError("nothing was done: too many rows for one request; send smaller batches")
        added = await context.store.imports.add(text, context.entry("import", "", by=self.by))
        return added, dict(unreadable)
