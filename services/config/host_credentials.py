"""Validates the entries of ``MySQLTopologyCredentialsByHost``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

from services.config.errors import InvalidValueError
from services.config.kinds import PATH, SECRET, TEXT, Kind
from services.config.values import FrozenMap

_FIELDS: Mapping[str, Kind[Any]] = {"User": TEXT, "Password": SECRET, "SecondPassword": SECRET, "File": PATH}


class HostCredentials(Kind[FrozenMap[Any]]):
    """Parses one account. Errors never quote the input, which may be a misplaced password."""

    __slots__ = ()
    label: ClassVar[str] = "map"

    def read(self, value: object) -> FrozenMap[Any]:
        if not isinstance(value, Mapping) or not value.keys() <= _FIELDS.keys():
            raise InvalidValueError(f"must be an object with only these keys: {', '.join(_FIELDS)}")
        if not value.get("File") and "Password" not in value:
            raise InvalidValueError("has no credentials; add Password or File")
        return FrozenMap({name: _FIELDS[name].read(given) for name, given in value.items()})
