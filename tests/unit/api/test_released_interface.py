"""The interface of each released version is still supported.

``tests/data/released/COMMIT/interface.json`` lists a release's routes and parameters, reply fields and their
types, client commands and configuration keys.
"""

from __future__ import annotations

import dataclasses
import json
from typing import Any

import httpx
import pytest

from api.cli.client.commands import COMMANDS
from services.config.settings import Settings
from tests.support.paths import ROOT

_RELEASED = sorted((ROOT / "tests" / "data" / "released").glob("*/interface.json"))


@pytest.fixture(params=_RELEASED, ids=lambda path: path.parent.name)
def released(request: pytest.FixtureRequest) -> Any:
    return json.loads(request.param.read_text())


def _type(schema: Any) -> str:
    if "$ref" in schema:
        return schema["$ref"].rpartition("/")[2]
    if "anyOf" in schema:
        return "|".join(map(_type, schema["anyOf"]))
    if schema.get("type") == "array":
        return f"[{_type(schema.get('items', {}))}]"
    return str(schema.get("type", "const" if "const" in schema else "any"))


async def test_released_routes_parameters_and_reply_fields_still_exist(
    http: httpx.AsyncClient, released: Any
) -> None:
    document = (await http.get("/api/openapi.json")).json()
    routes = {
        f"{method.upper()} {path}": {parameter["name"] for parameter in operation.get("parameters", ())}
        for path, operations in document["paths"].items()
        for method, operation in operations.items()
    }
    missing = {
        route: set(names) - routes.get(route, set())
        for route, names in released["routes"].items()
        if route not in routes or set(names) - routes[route]
    }
    assert missing == {}
    schemas = document["components"]["schemas"]
    fields = {name: schema.get("properties", {}) for name, schema in schemas.items()}
    changed = {
        f"{name}.{field}": (kind, _type(fields.get(name, {}).get(field, {"type": "nothing"})))
        for name, known in released["fields"].items()
        for field, kind in known.items()
        if _type(fields.get(name, {}).get(field, {"type": "nothing"})) != kind
    }
    assert changed == {}


def test_released_client_commands_still_exist(released: Any) -> None:
    assert set(released["commands"]) - {"help", "which-api", "api"} - set(COMMANDS) == set()


def test_released_configuration_keys_still_exist(released: Any) -> None:
    assert set(released["keys"]) - {field.name for field in dataclasses.fields(Settings)} == set()
