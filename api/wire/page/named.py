"""Converts the dataclasses of `services.views` to JSON objects for the web page."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any

from api.wire.codecs import key_to_wire
from services.model.keys import InstanceKey


@lru_cache(maxsize=1024)
def _pascal_case(name: str) -> str:
    return "".join(part.capitalize() for part in name.split("_")).replace("Uid", "UID")


def dataclass_to_wire(value: Any) -> Any:
    """Convert a value to JSON recursively, with PascalCase keys: ``no_writes_ms`` becomes ``NoWritesMs``."""
    if isinstance(value, InstanceKey):
        return key_to_wire(value)
    if is_dataclass(value) and not isinstance(value, type):
        return {
            _pascal_case(field.name): dataclass_to_wire(getattr(value, field.name)) for field in fields(value)
        }
    if isinstance(value, Sequence) and not isinstance(value, str):
        return [dataclass_to_wire(item) for item in value]
    return value
