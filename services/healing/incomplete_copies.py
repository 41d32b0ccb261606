"""Tags a server while its copy may be incomplete, so that it is neither promoted nor used as a donor."""

from __future__ import annotations

from contextlib import suppress
from textwrap import shorten

from services.model.advice import Command
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.registrations import InstanceTag
from services.model.tags import (
    INCOMPLETE_COPY,
    INCOMPLETE_REWIND,
    NEEDS_ACCEPT_LOSS,
    RETIRED,
    SKIPPED_TRANSACTION,
    UNSAVED_DATA,
    UNVERIFIED_TABLES,
    TagTerm,
)
from services.mysql.catalog import read_emptied_tables
from services.mysql.connection import Login
from services.mysql.errors import MySQLError
from services.planning.rejoin.delete_gate import DeleteFacts, unsaved_data
from services.store.schema import LONGEST_NAME
from services.store.store import Store

_COPYING, _UNVERIFIED, _EMPTY_TABLES = "copying", "unverified", "empty-tables"


async def mark_incomplete(store: Store, key: InstanceKey, uncloned: tuple[str, ...] | None) -> None:
    """Tag a copy as incomplete. ``uncloned`` lists the tables that it leaves empty, or is None if unknown."""
    value = _UNVERIFIED if uncloned is None else _EMPTY_TABLES if uncloned else _COPYING
    await store.tags.put(InstanceTag(key=key, name=INCOMPLETE_COPY, value=value))
    for name in (NEEDS_ACCEPT_LOSS, UNSAVED_DATA):
        await store.tags.remove(TagTerm(name), key=key)


async def mark_rewinding(store: Store, key: InstanceKey) -> None:
    await store.tags.put(InstanceTag(key=key, name=INCOMPLETE_COPY, value=_COPYING))
    await store.tags.put(InstanceTag(key=key, name=INCOMPLETE_REWIND, value=""))


async def clear_rewinding_tags(store: Store, key: InstanceKey) -> None:
    for name in (INCOMPLETE_REWIND, INCOMPLETE_COPY, UNSAVED_DATA):
        await store.tags.remove(TagTerm(name), key=key)


async def update_accept_loss_tag(store: Store, server: Instance, uncloned: tuple[str, ...] | None) -> None:
    """Tag whether a rebuild needs ``--accept-loss``, so that findings can suggest the right command."""
    if uncloned and not server.needs_accept_loss:
        await store.tags.put(InstanceTag(key=server.key, name=NEEDS_ACCEPT_LOSS, value=""))
    elif uncloned == () and server.needs_accept_loss:
        await store.tags.remove(TagTerm(NEEDS_ACCEPT_LOSS), key=server.key)


async def update_unsaved_data_tag(store: Store, server: Instance, facts: DeleteFacts) -> None:
    """Tag the data that a rebuild cannot save, so that findings can name it beforehand."""
    if facts.local_tables is None:
        return  # the catalogs could not be read
    why = shorten("; ".join(unsaved_data(facts).values()), LONGEST_NAME, placeholder=" …")
    if why and why != server.unsaved_data:
        await store.tags.put(InstanceTag(key=server.key, name=UNSAVED_DATA, value=why))
    elif server.unsaved_data and not why:
        await store.tags.remove(TagTerm(UNSAVED_DATA), key=server.key)


async def clear_copying_tag(store: Store, key: InstanceKey) -> None:
    """Remove the tag of an unfinished copy, but keep a tag that indicates empty tables."""
    if any((tag.name, tag.value) == (INCOMPLETE_COPY, _COPYING) for tag in await store.tags.tags(key)):
        await store.tags.remove(TagTerm(INCOMPLETE_COPY), key=key)


async def verify_copy(store: Store, key: InstanceKey, login: Login, *, is_clone: bool) -> str:
    """Remove the tag if the copy is complete. Otherwise return a message for the operator."""
    for name in (SKIPPED_TRANSACTION, UNVERIFIED_TABLES, RETIRED, INCOMPLETE_REWIND):
        await store.tags.remove(TagTerm(name), key=key)
    value = next((tag.value for tag in await store.tags.tags(key) if tag.name == INCOMPLETE_COPY), _COPYING)
    emptied: tuple[str, ...] | None = None if is_clone else ()
    if is_clone:
        with suppress(MySQLError):
            emptied = await read_emptied_tables(key, login)
    if not emptied and (value == _COPYING or (value == _UNVERIFIED and emptied is not None)):
        await store.tags.remove(TagTerm(INCOMPLETE_COPY), key=key)
        return ""
    if emptied:
        await mark_incomplete(store, key, emptied)
    untag = Command("untag", key, f"--tag {INCOMPLETE_COPY}")
    return (
        f"non-InnoDB tables on {key} may be empty, so it will not be promoted or used as a donor: "
        f"reload them, then run {untag}"
    )
