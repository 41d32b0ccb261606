"""The errors of requests to a node. Keep the imports light, because every probe imports this module."""

from __future__ import annotations

from services.model.keys import InstanceKey

MAX_HEAD_BYTES = 256 * 1024
"""The limit for the URL and headers. It is large because one URL lists all members of a pool."""
NOT_RELOADED = "configuration not reloaded, nothing has changed"
OWN_USER_HEADER = "x-orchestray-own-user"
"""Asks to read as a trusted user of the node's host: its tools lack a login under ``proxy`` or ``token``."""


class NodeError(Exception):
    """The base class for failed requests. ``str(error)`` is the message shown to the caller.

    Errors are pickled between actors, so all their state must be in ``args``.
    """

    def __init__(self, message: str, details: InstanceKey | None = None) -> None:
        super().__init__(message, details)

    def __str__(self) -> str:
        return str(self.args[0])

    @property
    def details(self) -> InstanceKey | None:
        details: InstanceKey | None = self.args[1]
        return details


class NotLeaderError(NodeError):
    """Raised when this node is not the leader. Nothing was changed."""


class UnknownInstanceError(NodeError):
    """Raised when this node does not know the requested instance."""


class UnknownClusterError(NodeError):
    """Raised when this node does not know the requested cluster."""


class RefusedError(NodeError):
    """Raised when a rule forbids the request, or when it was attempted and failed. The message says which."""


class PlanChangedError(RefusedError):
    """Raised when a request names a plan that no longer fits the topology. Nothing was changed."""


class LossNotAcceptedError(RefusedError):
    """Raised when a rebuild or a rewind needs ``--accept-loss``. Nothing was changed."""


class LoginRefusedError(RefusedError):
    """Raised when a server that was to be checked refuses orchestray's account."""


class RequestUnconfirmedError(NodeError):
    """Raised when a request times out. It may have taken effect, so check before retrying."""


class OperationRunningError(RequestUnconfirmedError):
    """Raised when a request times out while its operation continues."""


class UnavailableError(NodeError):
    """Raised when the responsible actor or backend is unavailable. Nothing was changed."""
