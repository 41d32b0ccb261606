"""Rules by which a new member, or a member that has lost its disk, becomes a voter.

Members have stable ids. These rules apply among members that have the same member list:

1. A member with an empty disk is a *learner*. It may be a former voter that has lost its record of votes and
   acknowledged entries, so it neither votes nor counts towards a majority. It sends an `Inquiry` to all
   members. The inquiry's nonce proves that a reply was sent after the learner started.
2. *Bootstrap.* If all other members have replied and none has seen a term, no election has ever been held, so
   the learner cannot have voted and becomes a voter. No member campaigns for the first term until all others
   report that they are voters. A cluster therefore bootstraps only once, and only with all of its members.
3. *Rejoin.* Otherwise the learner waits for replies from all members and adopts the highest term, because
   every vote and entry that it lost belongs to a term that one of them knows. It then copies the log from a
   leader of that term or a later one, up to the last index in that leader's reply. This covers every entry
   that its lost acknowledgements may have helped to commit. From then on it counts towards majorities, and
   votes in later terms.

A learner cannot rejoin while another member is down, because it may have voted for that member. Start the
member that is down, or remove it.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.leadership.consensus.messages import Inquiry, InquiryReply, Message
from services.leadership.consensus.state import LEARNER, HardState
from services.leadership.consensus.voters import majority


class Inquiries:
    """Collects the replies to this member's inquiries since startup, and decides whether it may vote."""

    def __init__(self, nonce: int, peers: Iterable[str]) -> None:
        self.nonce = nonce
        self._peers = frozenset(peers)
        self._replies: dict[str, InquiryReply] = {}

    def received(self, peer: str, reply: InquiryReply) -> None:
        if reply.nonce == self.nonce:
            self._replies[peer] = reply

    @property
    def unanswered(self) -> frozenset[str]:
        return self._peers - self._replies.keys()

    def all_are_voters(self) -> bool:
        """Return whether all peers report being voters, which is required to campaign for the first term."""
        return not self.unanswered and all(
            reply.votes_after != LEARNER or reply.term > 0 for reply in self._replies.values()
        )

    def votes_after(self, hard: HardState, leader: str | None, verified: int) -> int:
        """Return the value of ``HardState.votes_after`` under the bootstrap and rejoin rules above.
        ``verified`` is the index up to which the local log is known to match the log of ``leader``."""
        if hard.votes_after != LEARNER or self.unanswered:
            return hard.votes_after
        newest = max((reply.term for reply in self._replies.values()), default=0)
        if newest == hard.term == 0:
            return 0
        answer = self._replies.get(leader or "")
        if answer is None or not answer.leads or answer.term != hard.term or newest > hard.term:
            return LEARNER
        return hard.term if verified >= answer.last_index else LEARNER


def configuration_error(members: frozenset[str], configured: frozenset[str]) -> str:
    """Return why the ``configured`` members are invalid for the voters ``members``, or "" if they are valid.

    A node exchanges messages only with configured members, so these must include a majority of the voters.
    """
    left = len(members & configured)
    if left >= majority(len(members)) or (len(members) == 2 and configured < members):
        return ""
    return (
        f"the {len(configured)} configured members include only {left} of the {len(members)} voting "
        "members, which is not a majority, so they could never elect a leader"
    )


def may_handle(message: Message, own: frozenset[str], theirs: frozenset[str]) -> bool:
    """Return whether a message may be handled, given the member lists of the receiver and the sender.

    Inquiries require identical lists, because the learner rules depend on replies from *all* members.
    """
    return own == theirs or not isinstance(message, (Inquiry, InquiryReply))
