"""Generates the web page's declarations of the API's replies: ``python -m tests.unit.page_types``."""

from __future__ import annotations

import json
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

from api.wire.cluster_records import RecordedCluster
from api.wire.explanations import RecoveryExplanation
from api.wire.operations import Operation, Plan
from api.wire.page.clusters import ClusterState, Standing, Tone
from api.wire.page.history import HistoryEntry
from api.wire.page.nodes import Nodes, Session
from api.wire.page.timelines import RecoveryLine
from api.wire.page.trees import Link, ServerState, Target
from api.wire.rehearsals import Rehearsal
from tests.support.paths import ROOT

FILE = ROOT / "api/web/wire.d.ts"

_REPLIES = (
    Session, Standing, ClusterState, ServerState, RecordedCluster, Target, HistoryEntry, Plan, Operation,
    Rehearsal, RecoveryExplanation, RecoveryLine, Nodes,
)  # fmt: skip
"""The types that the page reads. The types of their fields are declared with them."""
_ALIASES = {Tone: "Tone", Link: "Link"}
_SCALARS = {str: "string", int: "number", float: "number", bool: "boolean", NoneType: "null"}


def _typescript(hint: Any, found: list[Any]) -> str:
    """Return a type in TypeScript's notation, and add the dictionaries that it names to ``found``."""
    origin, arguments = get_origin(hint), get_args(hint)
    if is_typeddict(hint):
        if hint not in found:
            found.append(hint)
        return hint.__name__
    if origin is Literal:
        return _ALIASES.get(hint) or _choices(hint)
    if origin in (Union, UnionType):
        return " | ".join(_typescript(argument, found) for argument in arguments)
    if origin is list:
        item = _typescript(arguments[0], found)
        return f"({item})[]" if " | " in item else f"{item}[]"
    return _SCALARS[hint]


def _choices(literal: Any) -> str:
    return " | ".join(map(json.dumps, get_args(literal)))


def declarations() -> str:
    lines = [
        "/* Written by python -m tests.unit.page_types from api/wire, which documents the fields. */",
        "",
    ]
    lines += [f"type {name} = {_choices(literal)};" for literal, name in _ALIASES.items()]
    found: list[Any] = list(_REPLIES)
    for reply in found:  # the list grows meanwhile
        lines += ["", f"interface {reply.__name__} {{"]
        for name, hint in get_type_hints(reply).items():
            lines.append(f"  {name}{'?' * (name in reply.__optional_keys__)}: {_typescript(hint, found)};")
        lines.append("}")
    names = [reply.__name__ for reply in found]
    assert len(set(names)) == len(names), "TypeScript would merge two types of the same name"
    return "\n".join((*lines, ""))


if __name__ == "__main__":
    FILE.write_text(declarations(), encoding="utf-8")
