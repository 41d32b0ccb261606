"""Routes for the host name resolution cache."""

from __future__ import annotations

from starlette.responses import Response

from api.routes.call import ToCall
from api.routes.descriptions import Enveloped
from api.routes.routing import change_router, read_router, route
from api.wire.json_types import Resolved

reads = read_router()
here = change_router(here=True)


@route(reads, "hostname-resolve-cache", reply=Enveloped(dict[str, Resolved]))
async def hostname_resolve_cache(call: ToCall) -> Response:
    """List the cached host names with their resolved names and expiry times (Unix time in nanoseconds)."""
    entries = await call.node.hostname_resolves()
    details = {host: {"Object": name, "Expiration": until} for host, (name, until) in entries.items()}
    return call.ok("Cache retrieved", details)


@route(here, "reset-hostname-resolve-cache", reply=Enveloped(None))
async def reset_hostname_resolve_cache(call: ToCall) -> Response:
    """Clear this node's host name resolution cache."""
    await call.node.reset_hostname_resolves()
    return call.ok("Hostname cache cleared")
