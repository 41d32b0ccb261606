from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peers import Peers


def peers_of(config, receive):
    """The connections of a member without a log."""
    own = LocalEndpoint(config)
    own.is_ready.set()
    return Peers(own, receive)
