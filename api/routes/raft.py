"""Routes for the raft status and membership of the node that receives the request."""

from __future__ import annotations

from typing import Literal

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped
from api.routes.routing import change_router, read_router, route
from api.wire.json_types import RaftMembers, RaftStatus
from services.leadership.raft.status import FOLLOWER, LEADER, MemberStatus

reads = read_router()
changes = change_router()
here = change_router(here=True)


def _require_raft(call: Call) -> MemberStatus:
    """Return this node's raft status. Raises BadRequestError if raft is not enabled."""
    raft = call.node.status().raft
    if raft is None:
        name = call.request.url.path.removeprefix(f"{call.api.url_prefix}/api/").partition("/")[0]
        raise BadRequestError(f"{name}: not running with raft setup")
    return raft


def _is_healthy(raft: MemberStatus) -> bool:
    return raft.state in (LEADER, FOLLOWER) and not raft.unready


@route(reads, "raft-state", reply=Bare(str))
async def state(call: ToCall) -> Response:
    """Return this node's raft state: Leader, Follower, Candidate or Shutdown."""
    return json_reply(_require_raft(call).state)


@route(reads, "raft-leader", reply=Bare(str))
async def leader(call: ToCall) -> Response:
    """Return the leader's raft address, or an empty string if there is no leader."""
    return json_reply(_require_raft(call).leader)


@route(reads, "raft-peers", reply=Bare(list[str]))
async def peers(call: ToCall) -> Response:
    """List the raft addresses of all members."""
    return json_reply(list(_require_raft(call).peers))


@route(reads, "raft-health", reply=Bare(Literal["healthy"]))
async def health(call: ToCall) -> Response:
    """Return ``healthy`` if this node has a leader, holds the raft state and can vote, or else an error."""
    raft = _require_raft(call)
    if _is_healthy(raft):
        return json_reply("healthy")
    why = call.node.status().error or "; ".join(raft.notes)
    return call.error(f"unhealthy: {why}" if why else "unhealthy")


@route(reads, "raft-status", reply=Bare(RaftStatus))
async def status(call: ToCall) -> Response:
    """Return this node's raft status."""
    raft = _require_raft(call)
    return json_reply(
        {
            "RaftBind": raft.bind,
            "RaftAdvertise": raft.advertise,
            "State": raft.state,
            "Leader": raft.leader,
            "LeaderURI": raft.leader_uri,
            "Healthy": _is_healthy(raft),
            "IsPartOfQuorum": raft.is_part_of_quorum,
            "Peers": list(raft.peers),
        }
    )


@route(reads, "raft-members", reply=Bare(RaftMembers))
async def members(call: ToCall) -> Response:
    """List the raft members known to this node. A member that cannot vote is listed with the reason."""
    raft = _require_raft(call)
    listed = [
        {"Address": row.address, "IsReached": row.is_reached, "Version": row.version, "Problem": row.problem}
        for row in raft.members
    ]
    return json_reply(
        {
            "Cluster": raft.cluster,
            "Self": raft.advertise,
            "Leader": raft.leader,
            "Term": raft.term,
            "AppliedIndex": raft.applied_index,
            "DefaultPort": call.settings.DefaultRaftPort,
            "Members": listed,
            "Warnings": list(raft.notes),
        }
    )


@route(reads, "raft-follower-health-report/:token/:raft_bind/:raft_advertise", reply=Bare(str))
async def health_report(call: ToCall) -> Response:
    """Always return an error, because raft members detect failures through their connections instead."""
    _require_raft(call)
    return call.error(
        "Health reports are not used: raft members detect each other's failures through their connections"
    )


@route(changes, "raft-add-peer/:addr", reply=Bare(str))
async def add_peer(call: ToCall) -> Response:
    """Add a raft member. It can vote once it is running and has a copy of the log."""
    return await _change_membership(call, is_member=True)


@route(changes, "raft-remove-peer/:addr", reply=Bare(str))
async def remove_peer(call: ToCall) -> Response:
    """Remove a raft member."""
    return await _change_membership(call, is_member=False)


async def _change_membership(call: Call, *, is_member: bool) -> Response:
    _require_raft(call)
    return json_reply(await call.node.raft_change_member(call.param("addr"), is_member))


@route(changes, "raft-yield/:node", reply=Enveloped(None))
async def yield_to(call: ToCall) -> Response:
    """Transfer leadership to a raft member."""
    raft = _require_raft(call)
    member = _find_member(raft, call.param("node"), call.settings.DefaultRaftPort)
    await call.node.raft_yield(member)
    return call.ok(f"Asked to yield to {member}")


@route(changes, "raft-yield-hint/:hint", reply=Enveloped(str))
async def yield_to_hint(call: ToCall) -> Response:
    """Transfer leadership to the first raft member whose name contains the hint."""
    raft, hint = _require_raft(call), call.param("hint")
    matches = [member for member in raft.peers if hint in member]
    if not matches:
        raise BadRequestError(f"No raft member's name contains {hint}; members: {', '.join(raft.peers)}")
    if raft.advertise not in matches:
        await call.node.raft_yield(matches[0])
    return call.ok("Asked to yield by hint", hint)


@route(here, "raft-snapshot", reply=Bare(str))
async def snapshot(call: ToCall) -> Response:
    """Take a snapshot of the raft log."""
    _require_raft(call)
    await call.node.raft_snapshot()
    return json_reply("snapshot created")


def _find_member(raft: MemberStatus, name: str, default_port: int) -> str:
    """Find a raft member by name, with or without its port. Raises BadRequestError if there is no match."""
    for member in raft.peers:
        if member in (name, f"{name}:{default_port}"):
            return member
    raise BadRequestError(f"{name} is not a raft member; members: {', '.join(raft.peers)}")
