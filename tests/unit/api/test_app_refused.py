"""Tests the routes of orchestrator that orchestray refuses."""

from __future__ import annotations

from dataclasses import replace

import httpx
import pytest

from api.routes.refused import REFUSED
from tests.unit.api.app_client import client_of, error_of
from tests.unit.api.memory_node import MemoryNode

PAIR = "orders-2.example.com/3306/orders-1.example.com/3306"


@pytest.mark.parametrize("text", [text for text, _ in REFUSED])
async def test_a_refused_route_gives_the_reason(http: httpx.AsyncClient, text: str) -> None:
    for path in next(paths for message, paths in REFUSED if message == text):
        filled_path = "/".join("1" if word.startswith(":") else word for word in path.split("/"))
        assert await error_of(http, filled_path) == text


async def test_missing_permission_is_reported_before_the_refusal(node: MemoryNode) -> None:
    node.settings = replace(node.settings, AuthenticationMethod="none")
    async with client_of(node, peer="10.9.9.9") as stranger:
        assert (await error_of(stranger, f"relocate/{PAIR}")).startswith("Unauthorized")
