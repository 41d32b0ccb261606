"""Routes about the node that receives the request, as a raft member."""

from __future__ import annotations

from typing import Literal

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped
from api.routes.routing import changing_router, reading_router, route
from api.wire.json_types import RaftMembers, RaftStatus
from services.leadership.raft.status import FOLLOWER, LEADER, MemberStatus

__all__ = ["changes", "here", "reads"]

reads = reading_router()
changes = changing_router()
here = changing_router(here=True)


def _raft(call: Call) -> MemberStatus:
    """Raises BadRequestError without raft."""
    raft = call.node.status().raft
    if raft is None:
        name = call.request.url.path.removeprefix(f"{call.api.url_prefix}/api/").partition("/")[0]
        raise BadRequestError(f"{name}: not running with raft setup")
    return raft


def _is_healthy(raft: MemberStatus) -> bool:
    return raft.state in (LEADER, FOLLOWER) and not raft.unready


@route(reads, "raft-state", reply=Bare(str))
async def state(call: ToCall) -> Response:
    """Leader, Follower, Candidate or Shutdown."""
    return bare(_raft(call).state)


@route(reads, "raft-leader", reply=Bare(str))
async def leader(call: ToCall) -> Response:
    """Raft address of the leader, or an empty text."""
    return bare(_raft(call).leader)


@route(reads, "raft-peers", reply=Bare(list[str]))
async def peers(call: ToCall) -> Response:
    """Raft addresses of all members."""
    return bare(list(_raft(call).peers))


@route(reads, "raft-health", reply=Bare(Literal["healthy"]))
async def health(call: ToCall) -> Response:
    """Whether this node has a leader, has its state and can vote: ``healthy``, or an error."""
    raft = _raft(call)
    if _is_healthy(raft):
        return bare("healthy")
    why = call.node.status().error or "; ".join(raft.notes)
    return call.error(f"unhealthy: {why}" if why else "unhealthy")


@route(reads, "raft-status", reply=Bare(RaftStatus))
async def status(call: ToCall) -> Response:
    """This node as a raft member."""
    raft = _raft(call)
    return bare(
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
    """All members as this node sees them, each with the reason why it cannot vote, if there is one."""
    raft = _raft(call)
    listed = [
        {"Address": one.address, "IsReached": one.is_reached, "Version": one.version, "Problem": one.problem}
        for one in raft.members
    ]
    return bare(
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
    """Refused: raft members detect failures of each other by their connections."""
    _raft(call)
    return call.error(
        "Health reports are not used: raft members detect failures of each other by their connections"
    )


@route(changes, "raft-add-peer/:addr", reply=Bare(str))
async def add_peer(call: ToCall) -> Response:
    """Add a raft member. It votes once it runs and has a copy of the log."""
    return await _change(call, is_member=True)


@route(changes, "raft-remove-peer/:addr", reply=Bare(str))
async def remove_peer(call: ToCall) -> Response:
    """Remove a raft member."""
    return await _change(call, is_member=False)


async def _change(call: Call, *, is_member: bool) -> Response:
    _raft(call)
    return bare(await call.node.raft_change_member(call.param("addr"), is_member))


@route(changes, "raft-yield/:node", reply=Enveloped(None))
async def yield_to(call: ToCall) -> Response:
    """Hand the leadership to a member."""
    raft = _raft(call)
    member = _member(raft, call.param("node"), call.settings.DefaultRaftPort)
    await call.node.raft_yield(member)
    return call.ok(f"Asked to yield to {member}")


@route(changes, "raft-yield-hint/:hint", reply=Enveloped(str))
async def yield_to_hint(call: ToCall) -> Response:
    """Hand the leadership to the first member whose name contains the hint."""
    raft, hint = _raft(call), call.param("hint")
    fit = [member for member in raft.peers if hint in member]
    if not fit:
        raise BadRequestError(f"No name of a raft member contains {hint}: these are {', '.join(raft.peers)}")
    if raft.advertise not in fit:
        await call.node.raft_yield(fit[0])
    return call.ok("Asked to yield by hint", hint)


@route(here, "raft-snapshot", reply=Bare(str))
async def snapshot(call: ToCall) -> Response:
    """Make a snapshot of the log."""
    _raft(call)
    await call.node.raft_snapshot()
    return bare("snapshot created")


def _member(raft: MemberStatus, name: str, default_port: int) -> str:
    """The member with that name, with or without its port. Raises BadRequestError."""
    for member in raft.peers:
        if member in (name, f"{name}:{default_port}"):
            return member
    raise BadRequestError(f"{name} is not a raft member: these are {', '.join(raft.peers)}")
