"""The finding about a member that was promoted by hand while neither it nor the master could be polled."""

from __future__ import annotations

from services.planning.lost_data import is_second_writer
from services.topology.instance import Instance
from services.topology.tree import Topology

__all__ = ["second_writers"]


def second_writers(master: Instance, topology: Topology) -> str:
    """Describe the members that take writes beside a master that was reopened without them."""
    if master.read_only:
        return ""
    doubtful = ((one, topology.instances.get(one.key)) for one in master.membership.members)
    return "; ".join(
        f"{server.key} was promoted while {master.key} was down, and both take writes: stop one of them with "
        f"`orchestray -c set-read-only -i {server.key}`, and compare their data; if it is a separate "
        "cluster, forget it and discover it again"
        for member, server in doubtful
        if server is not None and server.is_last_check_valid and is_second_writer(server, member, master)
    )
