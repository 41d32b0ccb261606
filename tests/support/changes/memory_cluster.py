"""A `ClusterStore` for tests that run the executor without a store."""

from dataclasses import dataclass, field

from services.model.keys import InstanceKey


@dataclass
class MemoryCluster:
    promotions: list[tuple[InstanceKey, InstanceKey]]
    knows_master: bool = False
    """If false, a resumed change has to find out from the servers alone whether it promoted one."""
    deposed_candidates: list[InstanceKey] = field(default_factory=list)

    async def depose(self, old, new):
        self.promotions.append((old, new))

    hand_over = depose

    async def depose_candidate(self, candidate):
        self.deposed_candidates.append(candidate)

    def record_write_state(self, server, *, is_writable):
        return

    async def is_master(self, server):
        return self.knows_master and any(new == server for _, new in self.promotions)

    async def why_not_reopen(self, server):
        return ""
