"""Values of `services.views` in the JSON of the page: each field under its name, in PascalCase."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any

from api.wire.codecs import key_to_wire
from services.model.keys import InstanceKey

__all__ = ["named"]


@lru_cache(maxsize=1024)
def _pascal(name: str) -> str:
    return "".join(part.capitalize() for part in name.split("_")).replace("Uid", "UID")


def named(value: Any) -> Any:
    """``no_writes_ms`` becomes ``NoWritesMs``."""
    if isinstance(value, InstanceKey):
        return key_to_wire(value)
    if is_dataclass(value) and not isinstance(value, type):
        return {_pascal(field.name): named(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, Sequence) and not isinstance(value, str):
        return [named(one) for one in value]
    return value
