"""Requests that change tags, pools, cluster aliases and host attributes."""

from __future__ import annotations

from dataclasses import dataclass, replace

from services.host.times import add_seconds
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.registrations import HostAttribute, InstanceTag
from services.model.request_errors import RefusedError
from services.model.tags import RAISED_LIMITS, TagTerm
from services.registrations.request import (
    AGREED_CHARACTERS_MAX,
    Request,
    RequestContext,
    checked_host,
    checked_key,
    checked_name,
    checked_text,
    checked_word,
)
from services.store.attribute_records import LIMITS, is_own_attribute, read_raised_limits


@dataclass(frozen=True, slots=True, kw_only=True)
class PutTag(Request[None]):
    affects_topology = False

    key: InstanceKey
    name: str
    value: str = ""

    async def carry_out(self, context: RequestContext) -> None:
        tag = InstanceTag(
            key=checked_key(self.key),
            name=checked_word(self.name, "the tag's name"),
            value=checked_name(self.value, "the tag's value"),
        )
        message = f"{tag.name}={tag.value}"
        entry = context.entry("put-instance-tag", message, key=self.key, by=self.by)
        if tag.name == RAISED_LIMITS:  # the new value displays the same limits
            await LIMITS.put(
                context.store, tag.key, tag.value, await read_raised_limits(context.store, tag.key)
            )
        await context.store.tags.put(tag, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveTag(Request[tuple[InstanceKey, ...]]):
    """Removes a tag from one server, or from all with NO_KEY. The result lists the servers that had it."""

    term: TagTerm
    key: InstanceKey = NO_KEY

    async def carry_out(self, context: RequestContext) -> tuple[InstanceKey, ...]:
        if self.term.negated:
            raise RefusedError(f"untag: cannot remove the negated tag ~{self.term.name}")
        if self.key == NO_KEY and self.term.value is None:
            raise RefusedError(f"untag: specify an instance or a tag value: {self.term.name}=value")
        value = "" if self.term.value is None else f"={self.term.value}"
        entry = context.entry("delete-instance-tag", f"{self.term.name}{value}", by=self.by)
        removed = await context.store.tags.remove(self.term, key=self.key, audit=entry)
        if removed:
            message = f"{entry.message} removed from {len(removed)} instances"
            context.events.append(replace(entry, message=message))
        return removed


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmitPool(Request[None]):
    """Replaces all members of a pool. The membership expires after InstancePoolExpiryMinutes."""

    affects_topology = False

    pool: str
    members: tuple[InstanceKey, ...]

    async def carry_out(self, context: RequestContext) -> None:
        pool = checked_word(self.pool, "the pool's name")
        keys = sorted({checked_key(key) for key in self.members})
        if sum(len(str(key)) + 30 for key in keys) > AGREED_CHARACTERS_MAX:
            raise RefusedError(f"pool {pool}: {len(keys)} instances are too many for one pool")
        expiry = add_seconds(context.now, context.settings.InstancePoolExpiryMinutes * 60.0)
        entry = context.entry("submit-pool-instances", f"pool {pool}: {len(keys)} instances", by=self.by)
        await context.store.pools.submit(pool, keys, at=context.now, expires_at=expiry, audit=entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetClusterAlias(Request[None]):
    """Sets a cluster alias that survives master changes. An empty alias restores the suggested one."""

    cluster_id: str
    cluster_name: str
    alias: str

    async def carry_out(self, context: RequestContext) -> None:
        alias = checked_name(self.alias.strip(), "the alias")
        message = f"cluster {self.cluster_name}: {alias or 'reset to the alias suggested by its servers'}"
        entry = context.entry("set-cluster-alias", message, by=self.by)
        if not await context.store.clusters.set_alias(self.cluster_id, alias, entry):
            raise RefusedError(f"cluster {self.cluster_name} has no ID yet: try again in a few seconds")
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class PutAttribute(Request[None]):
    affects_topology = False

    hostname: str
    name: str
    value: str

    async def carry_out(self, context: RequestContext) -> None:
        if is_own_attribute(self.name):
            raise RefusedError(
                f"the attribute {self.name.strip()} holds orchestray's own records: choose another name"
            )
        attribute = HostAttribute(
            hostname=checked_host(self.hostname),
            name=checked_word(self.name, "the attribute's name"),
            value=checked_text(self.value, "the attribute's value"),
            submitted_at=context.now,
        )
        entry = context.entry("host-attribute", f"{self.hostname}: {attribute.name}={self.value}", by=self.by)
        await context.store.attributes.put(attribute, entry)
        context.events.append(entry)
