"""The IO thread errors that indicate an unreachable source."""

__all__ = ["NETWORK_ERRNOS"]

NETWORK_ERRNOS = frozenset(
    {
        # Client library errors: the server did not reply (MySQL errmsg.h).
        2002,  # CR_CONNECTION_ERROR
        2003,  # CR_CONN_HOST_ERROR: refused, no route, timed out
        2005,  # CR_UNKNOWN_HOST
        2006,  # CR_SERVER_GONE_ERROR
        2012,  # CR_SERVER_HANDSHAKE_ERR
        2013,  # CR_SERVER_LOST
        2055,  # CR_SERVER_LOST_EXTENDED
        # The equivalent errors from the server's network layer (MySQL mysqld_error.h).
        1158,  # ER_NET_READ_ERROR
        1159,  # ER_NET_READ_INTERRUPTED
        1160,  # ER_NET_ERROR_ON_WRITE
        1161,  # ER_NET_WRITE_INTERRUPTED
    }
)
"""The IO thread errors that count as evidence that the source has failed.

2026 (CR_SSL_CONNECTION_ERROR) is excluded, because a live server with a rejected certificate also causes it.
"""
