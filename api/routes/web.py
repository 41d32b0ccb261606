"""Routes for the web UI: static files, the page for each view, and redirects from orchestrator's URLs."""

from __future__ import annotations

from starlette.responses import RedirectResponse, Response

from api.former_addresses import RECOVERY_BY_ID, redirect_target
from api.replies import not_found, plain
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.routing import read_router, route
from api.web_files import INDEX, file_reply, page_reply
from services.host.times import utc_now
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter

reads = read_router()

_STATIC_SUFFIXES = (".js", ".mjs", ".css", ".svg", ".png", ".map", ".ico")
"""A missing file with one of these suffixes gets a 404 instead of the page."""


@route(reads, "web")
async def home(call: ToCall) -> Response:
    return _redirect(call, "clusters")


@route(reads, "web/clusters")
async def clusters(call: ToCall) -> Response:
    """Serve the web UI, or a plain-text cluster list to clients that do not request HTML, such as curl."""
    if "text/html" in call.request.headers.get("accept", ""):
        return page_reply(call.api.url_prefix)
    lines = [
        f"{cluster.name}  {cluster.alias}  {len(cluster.instance_keys)} instances"
        for cluster in call.topology.clusters
    ]
    return plain("\n".join(lines or ["No clusters are known yet."]) + "\n")


@route(reads, "web/:path")
async def view(call: ToCall) -> Response:
    """Serve a static file, redirect an orchestrator URL, or serve the page, which selects its view by URL."""
    path = call.param("path")
    if path != INDEX and (file := await file_reply(path, call.request.scope)) is not None:
        return file
    target = redirect_target(path)
    if target.startswith(RECOVERY_BY_ID):
        target = await _recovery_url(call, target.removeprefix(RECOVERY_BY_ID))
    if target.startswith("recoveries") and call.flag("activeOnly"):
        target += f"{'&' if '?' in target else '?'}activeOnly=true"
    if target:
        return _redirect(call, target)
    return not_found() if path.endswith(_STATIC_SUFFIXES) else page_reply(call.api.url_prefix)


async def _recovery_url(call: Call, text: str) -> str:
    try:
        criteria = RecoveryFilter(id=call.number(text, "an id"))
        matches = await call.node.store.recoveries.page(criteria, now=utc_now())
    except BadRequestError, StoreError:
        return "recoveries"
    return f"recovery/{matches[0].uid}" if matches else "recoveries"


def _redirect(call: Call, path: str) -> Response:
    return RedirectResponse(f"{call.api.url_prefix}/web/{path}", status_code=302)
