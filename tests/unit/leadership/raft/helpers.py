from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peers import Peers


def make_peers(config, receive):
    """Return the peer connections of a member that has no raft log."""
    own = LocalEndpoint(config)
    own.is_ready.set()
    return Peers(own, receive)
