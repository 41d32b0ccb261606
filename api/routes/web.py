"""The web page: its files, the page itself at the address of each view, and the addresses of the old page."""

from __future__ import annotations

from starlette.responses import RedirectResponse, Response

from api.former_addresses import RECOVERY_BY_ID, present_address
from api.replies import not_found, plain
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.routing import reading_router, route
from services.host.times import utc_now
from services.store.errors import StoreError
from services.store.recoveries import RecoveryFilter

__all__ = ["home", "reads"]

reads = reading_router()


@route(reads, "web")
async def home(call: ToCall) -> Response:
    return _redirect(call, "clusters")


@route(reads, "web/clusters")
async def clusters(call: ToCall) -> Response:
    """The page; for programs that do not ask for HTML, such as curl, a list."""
    if "text/html" in call.request.headers.get("accept", ""):
        return _page(call)
    lines = [
        f"{cluster.name}  {cluster.alias}  {len(cluster.instance_keys)} instances"
        for cluster in call.topology.clusters
    ]
    return plain("\n".join(lines or ["No clusters are known yet."]) + "\n")


@route(reads, "web/:path")
async def view(call: ToCall) -> Response:
    """A file, an address of orchestrator's page, or the page itself, which shows the view of its address."""
    path = call.param("path")
    found = call.api.files.reply(path, call.request.headers)
    if found is not None:
        return found
    there = present_address(path)
    if there.startswith(RECOVERY_BY_ID):
        there = await _recovery_with_id(call, there.removeprefix(RECOVERY_BY_ID))
    if there:
        return _redirect(call, there)
    return not_found() if _names_a_file(path) else _page(call)


async def _recovery_with_id(call: Call, text: str) -> str:
    try:
        which = RecoveryFilter(id=call.number(text, "an id"))
        found = await call.node.store.recoveries.page(which, now=utc_now())
    except (BadRequestError, StoreError):
        return "recoveries"
    return f"recovery/{found[0].uid}" if found else "recoveries"


def _names_a_file(path: str) -> bool:
    """Of the page, but there is none: an error, and not a view."""
    return path.endswith((".js", ".mjs", ".css", ".svg", ".png", ".map", ".ico"))


def _page(call: Call) -> Response:
    page = call.api.files.reply("index.html", call.request.headers)
    return page if page is not None else plain("The files of the web page are missing: install again\n", 500)


def _redirect(call: Call, path: str) -> Response:
    return RedirectResponse(f"{call.api.url_prefix}/web/{path}", status_code=302)
