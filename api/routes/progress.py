"""Requested operations that run or have ended, and their cancellation. orchestrator has no such routes."""

from __future__ import annotations

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import changing_router, reading_router, route
from api.wire.operations import Operation, operation_to_wire
from services.host.times import utc_now
from services.operations.progress import progress_of

__all__ = ["changes", "reads"]

reads = reading_router()
changes = changing_router()

_PAGE = Parameter("number of the page, from 0; 20 operations each", {"type": "integer", "minimum": 0})


@route(reads, "operations", reply=Bare(list[Operation]), query={"page": _PAGE})
async def operations(call: ToCall) -> Response:
    """Operations that run or have ended, with the progress of each, newest first."""
    found = await call.node.store.operations.page(page=call.page(call.query("page")), now=utc_now())
    return bare([operation_to_wire(progress_of(one)) for one in found])


@route(reads, "operations/:uid", reply=Bare(Operation))
async def operation(call: ToCall, uid: str) -> Response:
    """One operation, and how far it has come."""
    found = await call.node.store.operations.page(uid=uid, now=utc_now())
    if not found:
        raise BadRequestError(f"No operation has the uid {uid}")
    return bare(operation_to_wire(progress_of(found[0])))


@route(changes, "cancel-operation/:uid", reply=Enveloped(str))
async def cancel_operation(call: ToCall, uid: str) -> Response:
    """End an operation before its next step. What it has done is put back, up to the switch of a takeover."""
    await call.node.cancel_operation(uid, caller=call.owner)
    return call.ok("The operation ends before its next step, and puts back what it has done", uid)
