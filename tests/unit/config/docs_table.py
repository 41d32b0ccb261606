"""Generates the key tables in docs/reference/configuration.md from the key definitions in the code.

Run ``python -m tests.unit.config.docs_table`` to regenerate them.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from itertools import groupby

from services.config import KEYS, Secret
from services.config.keys import Key
from tests.support.paths import ROOT

PAGE = ROOT / "docs/reference/configuration.md"
BEGIN = "<!-- all keys: written by python -m tests.unit.config.docs_table -->"
END = "<!-- end of all keys -->"


def tables() -> str:
    """Return a Markdown section with a table for each group of keys."""
    groups = groupby(KEYS.values(), key=lambda key: key.group)
    return "\n\n".join(f"### {group}\n\n{_table(keys)}" for group, keys in groups)


def _table(keys: Iterable[Key]) -> str:
    return "\n".join(
        ("| Key | Type | Default | Effect | Meaning |", "|---|---|---|---|---|", *map(_row, keys))
    )


def _row(key: Key) -> str:
    name = f"`{key.name}`{' +' if key.own else ''}"
    kind = f"{key.kind.label}, {key.unit}" if key.unit else key.kind.label
    return f"| {name} | {kind} | {_default(key.default)} | {_effect(key)} | {_meaning(key)} |"


def _default(value: object) -> str:
    if value is None:
        return "unset"
    if isinstance(value, Mapping):
        value = dict(value)
    return json.dumps(value.reveal() if isinstance(value, Secret) else value)


def _effect(key: Key) -> str:
    if key.never:
        return "none"
    return "restart" if key.restart else "reload"


def _meaning(key: Key) -> str:
    why = key.never
    if not why:
        return key.meaning
    return f"{key.meaning}. *{why}*" if key.meaning else f"*{why}*"


def page_with(new_tables: str) -> str:
    """Return the text of the page with its key tables replaced by the given ones."""
    head, _, rest = PAGE.read_text(encoding="utf-8").partition(BEGIN)
    _, _, tail = rest.partition(END)
    return f"{head}{BEGIN}\n\n{new_tables}\n\n{END}{tail}"


if __name__ == "__main__":
    PAGE.write_text(page_with(tables()), encoding="utf-8")
