"""Routes that show the progress of operations and cancel them. orchestrator has no such routes."""

from __future__ import annotations

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import change_router, read_router, route
from api.wire.operations import Operation, operation_to_wire
from services.host.times import utc_now
from services.operations.progress import progress_of

reads = read_router()
changes = change_router()

_PAGE = Parameter("page number, starting at 0; 20 operations per page", {"type": "integer", "minimum": 0})


@route(reads, "operations", reply=Bare(list[Operation]), query={"page": _PAGE})
async def operations(call: ToCall) -> Response:
    """List running and finished operations with their progress, newest first."""
    records = await call.node.store.operations.page(page=call.page(call.query("page")), now=utc_now())
    return json_reply([operation_to_wire(progress_of(record)) for record in records])


@route(reads, "operations/:uid", reply=Bare(Operation))
async def operation(call: ToCall, uid: str) -> Response:
    """Return one operation and its progress."""
    records = await call.node.store.operations.page(uid=await call.whole_uid(uid), now=utc_now())
    if not records:
        raise BadRequestError(f"No operation has the uid {uid}")
    return json_reply(operation_to_wire(progress_of(records[0])))


@route(changes, "cancel-operation/:uid", reply=Enveloped(str))
async def cancel_operation(call: ToCall, uid: str) -> Response:
    """Cancel an operation before its next step and roll it back, unless a takeover has already switched."""
    uid = await call.whole_uid(uid)
    await call.node.cancel_operation(uid, caller=call.owner)
    return call.ok("The operation will stop before its next step and roll back its changes", uid)
