"""Changes the membership of a running cluster, on request or after ``RaftNodes`` changes on all nodes."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Callable

from services.leadership.consensus.core import Raft
from services.leadership.consensus.messages import Entry
from services.leadership.consensus.state import NotLeadingError as CoreNotLeadingError
from services.leadership.consensus.voters import Members, majority
from services.leadership.raft.errors import NotLeadingError, RaftError
from services.leadership.raft.peers import Peers

MEMBERS_QUERY = b'{"ask":"members"}'
"""Asks for a peer's member list."""
_REPLY_SECONDS = 1.0
_STEP_SECONDS = 0.1
_AGREEMENT_RETRY_SECONDS = 0.5
_PREVIOUS_CHANGE_SECONDS = 3.0


def members_reply(members: Members) -> bytes:
    return json.dumps(sorted(members)).encode()


def why_change_unsafe(members: Members, voters: Members, up: Members, wanted: Members) -> str:
    """Return why adding or removing one member would endanger the quorum, or "" if the change is safe.

    ``up`` contains the members that are in contact with the leader and able to vote.
    """
    if wanted - members:
        if missing := sorted(members - (up & voters)):
            return (
                f"{', '.join(missing)} cannot vote, and a new member needs a reply from every member: "
                f"wait, start the node, or run `orchestray raft remove {missing[0]}` first"
            )
        return ""
    staying = voters & wanted
    if not staying:
        return "it is the last voting member"
    if len(staying & up) < majority(len(staying)):
        missing = sorted(staying - up)
        return (
            f"only {len(staying & up)} of the remaining {len(staying)} voters would be up, leaving no "
            f"majority: start {', '.join(missing)}, or run `orchestray raft remove {missing[0]}` first"
        )
    return ""


class MemberChanges:
    """Performs membership changes. ``leading`` returns the core while this member holds the leader lease, and
    ``wake`` makes the driver persist and send new entries."""

    def __init__(
        self,
        leading: Callable[[], Raft | None],
        peers: Peers,
        clock: Callable[[], float],
        wake: Callable[[], None],
    ) -> None:
        self._leading, self._peers, self._clock, self._wake = leading, peers, clock, wake

    async def run(self) -> None:
        """Write the member list to the log once all members agree on it, and adjust the voters to match."""
        while True:
            await asyncio.sleep(_STEP_SECONDS)
            core = self._leading()
            if core is None or (core.are_members_recorded and not core.needs_voter_change):
                continue
            members = core.configured
            if not core.are_members_recorded and not await self._all_members_agree(core):
                await asyncio.sleep(_AGREEMENT_RETRY_SECONDS)
                continue
            with contextlib.suppress(CoreNotLeadingError):
                if core.are_members_recorded:
                    core.change_voters(self._clock())
                elif members == core.configured:
                    core.record_members(members, self._clock())
            self._wake()

    async def _all_members_agree(self, core: Raft) -> bool:
        members, same = core.configured, {core.node_id}
        if self._peers.mismatched_member_lists.keys() & members:
            return False
        expected = members_reply(members)

        def compare(member: str, reply: bytes) -> bool:
            if reply == expected:
                same.add(member)
            return reply != expected

        await self._peers.queries.send(
            members - same, MEMBERS_QUERY, seconds=_REPLY_SECONDS, on_reply=compare
        )
        return same == members

    def wanted(self, member: str, *, is_member: bool) -> Members | None:
        """Return the member list after a change, or None if it is the same. Raises RaftError if unsafe."""
        core = self._core()
        members = core.log.member_history.newest[1] or core.configured
        wanted = members | {member} if is_member else members - {member}
        if wanted == members:
            return None
        unable = {
            name
            for name in members
            if (status := self._peers.announced_status(name)) and (status.is_learner or status.problem)
        }
        why = why_change_unsafe(members, core.voters, core.answering(self._clock()) - unable, wanted)
        if why:
            raise RaftError(f"{member} was not {'added' if is_member else 'removed'}: {why}")
        return wanted

    async def append(self, member: str, *, is_member: bool) -> Entry | None:
        """Append the new member list to the log, if it differs. The leader must not remove itself."""
        deadline = self._clock() + _PREVIOUS_CHANGE_SECONDS
        while (wanted := self.wanted(member, is_member=is_member)) is not None:
            entry = self._core().record_members(wanted, self._clock(), leaving="" if is_member else member)
            if entry is not None:
                return entry
            if self._clock() > deadline:
                raise RaftError("the previous membership change is not committed yet: try again")
            await asyncio.sleep(_STEP_SECONDS)
        return None

    def _core(self) -> Raft:
        if (core := self._leading()) is None:
            raise NotLeadingError(None)
        return core
