"""The route used by ``orchestray import``."""

from __future__ import annotations

from typing import TypedDict

from pydantic import TypeAdapter, ValidationError
from starlette.responses import Response

from api.forwarding import read_body
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Enveloped
from api.routes.routing import change_router, route
from services.registrations.importing import Import
from services.store.orchestrator_rows import Tables

changes = change_router(audits=False)


class Imported(TypedDict):
    Added: dict[str, int]
    Unreadable: dict[str, int]


@route(changes, "import", reply=Enveloped(Imported))
async def import_rows(call: ToCall) -> Response:
    """Import rows from orchestrator's tables. POST a JSON list of rows per table, with string values."""
    try:
        tables = TypeAdapter(Tables).validate_json(
            await read_body(call.request.receive, call.request.headers)
        )
    except ValidationError:
        raise BadRequestError(
            "The request body does not contain orchestrator table rows: use `orchestray import`"
        ) from None
    added, unreadable = await call.node.register(Import(tables=tables, by=call.by))
    return call.ok(f"Imported {sum(added.values())} rows", Imported(Added=added, Unreadable=unreadable))
