"""The OpenAPI document describes every route, and replies match their schemas."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import httpx
import jsonschema
import pytest

from tests.support.outside.orchestrator_routes import ROUTES
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import MemoryNode


@pytest.fixture
async def document(http: httpx.AsyncClient) -> Any:
    reply = await http.get("/api/openapi.json")
    assert reply.status_code == 200
    return reply.json()


def references_in(value: Any) -> set[str]:
    """Return every ``$ref`` in a JSON value, at any depth."""
    if isinstance(value, dict):
        own = {value["$ref"]} if "$ref" in value else set()
        return own.union(*map(references_in, value.values()))
    return set().union(*map(references_in, value)) if isinstance(value, list) else set()


async def test_the_document_has_every_route_of_orchestrator(document: Any) -> None:
    served = {re.sub(r"{\w+}", "1", path) for path in document["paths"]}
    wanted = {"/api/" + re.sub(r":\w+", "1", route.path) for route in ROUTES}
    assert wanted - served == set()


async def test_each_operation_is_described(document: Any) -> None:
    ids = []
    for path, operations in document["paths"].items():
        operation = operations["get"]
        ids.append(operation["operationId"])
        assert operation["summary"], path
        parameters = {parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "path"}
        assert parameters == set(re.findall(r"{(\w+)}", path)), path
        assert all(
            parameter["description"] and parameter["schema"] for parameter in operation["parameters"]
        ), path
        assert "500" in operation["responses"], path
    assert len(ids) == len(set(ids))


async def test_every_referenced_schema_exists_and_is_valid(document: Any) -> None:
    defined = {f"#/components/schemas/{name}" for name in document["components"]["schemas"]}
    assert references_in(document) <= defined
    for name, schema in document["components"]["schemas"].items():
        jsonschema.Draft202012Validator.check_schema(schema)
        assert schema.get("additionalProperties") is False or name == "Nothing", name


@pytest.mark.parametrize(
    ("path", "template"),
    [
        ("all-instances", "all-instances"), ("clusters-info", "clusters-info"),
        ("instance/users/3306", "instance/{host}/{port}"), ("instance/nobody/1", "instance/{host}/{port}"),
        ("replication-analysis", "replication-analysis"), ("health", "health"), ("events", "events"),
        ("audit-recovery", "audit-recovery"),
        ("relocate/a/1/b/1", "relocate/{host}/{port}/{below_host}/{below_port}"),
        ("discovery-metrics-aggregated/60", "discovery-metrics-aggregated/{seconds}"),
        ("write-buffer-metrics-aggregated/60", "write-buffer-metrics-aggregated/{seconds}"),
        ("leader-check", "leader-check"),
    ],
)  # fmt: skip
async def test_replies_match_their_schemas(
    http: httpx.AsyncClient, document: Any, path: str, template: str
) -> None:
    reply = await http.get(f"/api/{path}")
    described = document["paths"][f"/api/{template}"]["get"]["responses"][str(reply.status_code)]
    schema = described["content"]["application/json"]["schema"]
    jsonschema.validate(reply.json(), {**schema, "components": document["components"]})


async def test_the_instance_schema_rejects_a_malformed_reply(http: httpx.AsyncClient, document: Any) -> None:
    schema = {"$ref": "#/components/schemas/Instance", "components": document["components"]}
    instance = (await http.get("/api/instance/users/3306")).json()
    jsonschema.validate(instance, schema)
    for change in ({"Uptime": "7"}, {"Unknown": 1}, {"Replicas": [{"Hostname": "a"}]}):
        with pytest.raises(jsonschema.ValidationError):
            jsonschema.validate(instance | change, schema)


async def test_paths_have_the_prefix(tmp_path: Path) -> None:
    async with memory_node(tmp_path, URLPrefix="/mysql") as node, client_of(node) as http:
        paths = (await http.get("/mysql/api/openapi.json")).json()["paths"]
        assert all(path.startswith("/mysql/api/") for path in paths)
        assert "/mysql/api/status" in paths


async def test_the_document_is_built_only_once(
    node: MemoryNode, http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await http.get("/api/openapi.json")
    monkeypatch.delattr("api.routes.openapi.document")
    assert (await http.get("/api/openapi.json")).content == first.content
