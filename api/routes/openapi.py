"""``GET /api/openapi.json`` returns an OpenAPI document generated from the registered routes.

Response schemas come from the same types and tables that serialise the responses (``api.wire``). Generating
the document takes half a second, so it is done in a thread on the first request.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from inspect import getdoc
from typing import Any, Literal

from fastapi import APIRouter, FastAPI
from fastapi.routing import APIRoute
from pydantic import TypeAdapter
from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import ToCall
from api.routes.descriptions import DESCRIPTIONS, PATH_PARAMETERS, Bare, Description
from api.routes.routing import read_router, route
from services.version import VERSION

reads = read_router()

Served = Sequence[tuple[str, APIRouter]]
"""A list of routers, each with its path prefix."""
Handler = Callable[..., Any]

_WRITE_NOTE = "Requires write permission."
_PARAMETER = re.compile(r"{([a-z_]+)(?::segment)?}")


@route(reads, "openapi.json", reply=Bare(dict[str, Any]))
async def openapi(call: ToCall) -> Response:
    """Return this API description in OpenAPI 3.1 format."""
    app: FastAPI = call.request.app
    if not hasattr(app.state, "openapi"):  # requests that arrive meanwhile share the thread
        building = asyncio.to_thread(document, call.api.served, call.api.url_prefix)
        app.state.openapi = asyncio.ensure_future(building)
    return json_reply(await asyncio.shield(app.state.openapi))


def document(served: Served, url_prefix: str = "") -> dict[str, Any]:
    """Build the OpenAPI document. Raises KeyError if a route under ``/api`` has no description."""
    routes = list(_api_routes(served, url_prefix))
    replies = [description.reply for *_, description in routes]
    types = {id(kind): kind for reply in replies for kind in (reply.type, *reply.other.values())}
    schemas, components = _build_schemas(types)
    paths = {
        path: {"get": _operation(path.removeprefix(f"{url_prefix}/api/"), handler, description, schemas)}
        for path, handler, description in routes
    }
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "orchestray",
            "version": VERSION,
            "description": "High availability for MySQL and MariaDB. Routes that make changes accept GET, "
            "or POST with the X-Orchestray header.",
        },
        "paths": paths,
        "components": {"schemas": {"Error": _ERROR, **components}},
    }


_ERROR = {
    "type": "object",
    "description": "Any error; the status is always 500.",
    "properties": {
        "Code": {"const": "ERROR"},
        "Message": {"type": "string"},
        "Details": {},
        "ErrorCode": {
            "type": "string",
            "description": "In some errors: needs-accept-loss, not-leader, plan-changed, still-running or "
            "unconfirmed.",
        },
    },
    "required": ["Code", "Message", "Details"],
    "additionalProperties": False,
}


def _api_routes(served: Served, url_prefix: str) -> Iterator[tuple[str, Handler, Description]]:
    """Yield the path, handler and description of each route under ``/api``, in matching order."""
    seen = set()
    for prefix, router in served:
        for api_route in router.routes:
            assert isinstance(api_route, APIRoute)
            path = _PARAMETER.sub(r"{\1}", f"{prefix}{api_route.path}")
            if path.startswith(f"{url_prefix}/api/") and path not in seen:
                seen.add(path)
                yield path, api_route.endpoint, DESCRIPTIONS[api_route.endpoint]


def _build_schemas(types: Mapping[int, Any]) -> tuple[dict[int, Any], dict[str, Any]]:
    """Return the JSON Schema of each type, keyed by the type's id, and the components they refer to."""
    mode: Literal["serialization"] = "serialization"
    inputs = [(key, mode, TypeAdapter(kind)) for key, kind in types.items()]
    schemas, definitions = TypeAdapter.json_schemas(inputs, ref_template=_ref("{model}")["$ref"])
    components = definitions.get("$defs", {})
    if "TopologyRecovery" in components:  # its Python type declares the analysis only as `dict`
        components["TopologyRecovery"]["properties"]["AnalysisEntry"] = _ref("ReplicationAnalysis")
    for component in components.values():
        component.pop("title", None)
        for inner in component.get("properties", {}).values():
            inner.pop("title", None)
        if "properties" in component:
            component["additionalProperties"] = False
    return {key: schema for (key, _), schema in schemas.items()}, components


def _operation(path: str, handler: Handler, description: Description, schemas: Mapping[int, Any]) -> Any:
    text = getdoc(handler) or ""
    names = _PARAMETER.findall(path)
    reply = description.reply
    replies: dict[str, Any] = {
        "200": _response_object(
            "OK", _envelope_schema(schemas[id(reply.type)]) if reply.is_enveloped else schemas[id(reply.type)]
        ),
        "500": _response_object("An error", _ref("Error")),
    }
    if reply.always_refused:
        del replies["200"]
    for status, kind in reply.other.items():
        replies[str(status)] = _response_object("The check failed", schemas[id(kind)])
    if names and "404" not in replies:
        replies["404"] = {
            "description": "No such route: a segment is empty or contains / # ?",
            "content": {"text/plain": {"schema": {"type": "string"}}},
        }
    return {
        "operationId": re.sub(r"[^a-z0-9]+", "-", path).strip("-"),
        "summary": text.partition("\n")[0] or path.partition("/")[0],
        "description": "\n\n".join(filter(None, (text, _WRITE_NOTE if description.changes else ""))),
        "tags": [handler.__module__.rpartition(".")[2]],
        "parameters": [
            *(_parameter_object("path", name, PATH_PARAMETERS[name]) for name in names),
            *(_parameter_object("query", name, parameter) for name, parameter in description.query.items()),
        ],
        "responses": replies,
    }


def _ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


def _envelope_schema(details: Any) -> Any:
    return {
        "type": "object",
        "properties": {"Code": {"const": "OK"}, "Message": {"type": "string"}, "Details": details},
        "required": ["Code", "Message", "Details"],
        "additionalProperties": False,
    }


def _response_object(text: str, schema: Any) -> Any:
    return {"description": text, "content": {"application/json": {"schema": schema}}}


def _parameter_object(place: str, name: str, parameter: Any) -> Any:
    return {
        "name": name,
        "in": place,
        "required": place == "path",
        "description": parameter.description,
        "schema": dict(parameter.schema),
    }
